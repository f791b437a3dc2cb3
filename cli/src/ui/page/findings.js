// What `shoal doctor` finds: each cause with its remedy, and its effects beneath it.

import { h } from './dom.js';
import { clock, count, facts, number } from './format.js';
import { byCause, findingTone, matches } from './model.js';
import { badge, card, command, filterBox, heading, hostLink, link, MAX_ROWS, mark, note, omitted } from './parts.js';

/** The map has room for this many causes, and a cause for this many effects. */
const MAX_ON_MAP = 3;
const MAX_EFFECTS = 8;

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
  const causes = byCause(Findings).length;
  const summary = facts(
    count(causes, 'finding'),
    Findings.length > causes && count(Findings.length - causes, 'effect'),
    AllFindings > Findings.length && `shoal doctor has ${number(AllFindings - Findings.length)} more`,
  );
  return [
    heading('Findings', summary, filterBox(route, 'Filter findings')),
    card('', found.length > 0 ? list(overview, found) : note('No finding matches the filter.')),
  ];
}

/**
 * The findings about one object and their causes, if there are any.
 * @param {Overview} overview
 * @param {(finding: Finding) => boolean} concerns
 */
export function findingsCard(overview, concerns) {
  const causes = new Set(overview.Findings.filter(concerns).map(({ Cause }) => Cause));
  const found = overview.Findings.filter((finding) => concerns(finding) || causes.has(finding.Id));
  return found.length > 0 && card('Findings', list(overview, found));
}

/**
 * The state of the whole cluster in a sentence, or in one for each of its worst faults.
 * @param {Overview} overview
 * @param {boolean} isLive
 */
export function verdict(overview, isLive) {
  const causes = byCause(overview.Findings);
  const items = causes.slice(0, MAX_ON_MAP).map(({ cause, effects }) => {
    const hit = [...new Set(effects.map(({ Object: name }) => name).filter(Boolean))];
    const more = hit.length > MAX_ON_MAP ? ` and ${number(hit.length - MAX_ON_MAP)} more` : '';
    const sentence = [
      h('b', {}, cause.Object || cause.Host || 'The cluster'),
      `: ${cause.Message}.`,
      hit.length > 0 && ` This affects ${hit.slice(0, MAX_ON_MAP).join(', ')}${more}.`,
    ];
    const details = link({ page: 'findings' }, cause.Code);
    const tone = findingTone(cause);
    return h('li', { class: tone }, mark(tone), h('p', {}, sentence), details);
  });
  const more = causes.length > MAX_ON_MAP && link({ page: 'findings' }, `${number(causes.length - MAX_ON_MAP)} more`);
  const well =
    items.length === 0 &&
    h(
      'li.good',
      {},
      mark('good'),
      h('p', {}, isLive ? 'Nothing is wrong.' : `Nothing was wrong at ${clock(overview.TimeMs)}.`),
    );
  return h('ul.card.state', { 'aria-label': 'State' }, well, items, more && h('li', {}, more));
}

/**
 * @param {Overview} overview
 * @param {Finding[]} findings
 */
function list(overview, findings) {
  const services = new Set(overview.Services.map((service) => service.Name));
  const told = (/** @type {Finding} */ { Code, Host, Object: name, Message, Output }) => [
    h(
      'h3',
      {},
      h('code', {}, Code),
      name && h('span', {}, services.has(name) ? link({ page: 'service', name }, name) : name),
      Host && h('span', {}, 'on ', hostLink(overview, Host)),
    ),
    h('p', {}, Message),
    Output.length > 0 && h('pre.output', {}, h('samp', {}, Output.join('\n'))),
  ];
  const remedy = (/** @type {Finding} */ { Remedy, Command }) =>
    Remedy !== Command && h('p', {}, h('b', {}, 'Remedy: '), Remedy);
  // Any other effect ends with its cause. Data may need another way back.
  const effect = (/** @type {Finding} */ it) => h('li', {}, told(it), it.Code === 'DataUnavailable' && remedy(it));
  const causes = byCause(findings);
  const items = causes.slice(0, MAX_ROWS).map(({ cause, effects }) => {
    const rest = effects.length > MAX_EFFECTS && h('li.muted', {}, count(effects.length - MAX_EFFECTS, 'more effect'));
    const beneath = effects.length > 0 && h('ul.effects', {}, effects.slice(0, MAX_EFFECTS).map(effect), rest);
    const body = h('div', {}, told(cause), remedy(cause), command(cause.Command), beneath);
    return h('li', { key: cause.Id }, badge({ tone: findingTone(cause), text: cause.Severity }), body);
  });
  return h('div', {}, h('ul.findings', {}, items), omitted(causes.length, MAX_ROWS));
}
