// What `shoal doctor` finds, each finding with its remedy.

import { h } from './dom.js';
import { count, number } from './format.js';
import { matches } from './model.js';
import { badge, card, filterBox, heading, hostLink, link, MAX_ROWS, mark, note, omitted } from './parts.js';

/**
 * @param {State} state
 * @param {Overview} overview
 */
export function findingsPage({ route }, overview) {
  const { Findings, AllFindings } = overview;
  if (AllFindings === 0) {
    const well = h('div.all-well', {}, mark('good'), h('h2', {}, 'No findings'), note('New ones appear here at once.'));
    return [heading('Findings', 'What is wrong, or about to be'), card('', well)];
  }
  const found = Findings.filter((f) => matches(route.filter, f.Code, f.Severity, f.Host, f.Object, f.Message));
  const cut = AllFindings > Findings.length ? `. This page has ${number(Findings.length)}; shoal doctor has all.` : '';
  return [
    heading('Findings', count(AllFindings, 'finding') + cut, filterBox(route, 'Filter findings')),
    card('', found.length > 0 ? list(overview, found) : note('No finding matches the filter.')),
  ];
}

/**
 * The findings about one object, if there are any.
 * @param {Overview} overview
 * @param {(finding: Finding) => boolean} concerns
 */
export function findingsCard(overview, concerns) {
  const found = overview.Findings.filter(concerns);
  return found.length > 0 && card('Findings', list(overview, found));
}

/**
 * @param {Overview} overview
 * @param {Finding[]} findings
 */
function list(overview, findings) {
  const services = new Set(overview.Services.map((service) => service.Name));
  const items = findings
    .slice(0, MAX_ROWS)
    .map(({ Code, Severity, Host, Object: name, Message, Remedy }) =>
      h(
        'li',
        { key: `${Code} ${Host} ${name}` },
        badge({ tone: Severity === 'error' ? 'bad' : 'warn', text: Severity }),
        h(
          'div',
          {},
          h(
            'h3',
            {},
            h('code', {}, Code),
            name && h('span', {}, services.has(name) ? link({ page: 'service', name }, name) : name),
            Host && h('span', {}, 'on ', hostLink(overview, Host)),
          ),
          h('p', {}, Message),
          h('p.muted', {}, h('b', {}, 'Remedy: '), Remedy),
        ),
      ),
    );
  return h('div', {}, h('ul.findings', {}, items), omitted(findings.length, MAX_ROWS));
}
