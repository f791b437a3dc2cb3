// Draws the state into the document, at most once a frame.

import { render } from './dom.js';
import { handleKey } from './keys.js';
import { shell, title } from './shell.js';
import { start } from './store.js';

/** A log that is this close to its end follows new lines. */
const FOLLOW_SLACK_PX = 24;

let isScheduled = false;
let shownPage = '';

/** @param {State} state */
function draw(state) {
  isScheduled = false;
  const log = document.querySelector('.log');
  const follows = !log || log.scrollHeight - log.scrollTop - log.clientHeight < FOLLOW_SLACK_PX;

  render(document.body, shell(state));

  if (follows) document.querySelector('.log')?.scrollTo({ top: 1e9 });
  const page = `${state.route.page} ${state.route.name}`;
  if (page !== shownPage) scrollTo(0, 0);
  shownPage = page;
}

addEventListener('keydown', handleKey);
start((state) => {
  // A hidden tab gets no frames, but its title is visible.
  if (document.title !== title(state)) document.title = title(state);
  if (!isScheduled) requestAnimationFrame(() => draw(state));
  isScheduled = true;
});
