// The small pieces that views share.
import { byId, h } from './dom.js';
import { clock, duration, plural, sentence, shortName } from './format.js';
import { machineOf, serverTime } from './model.js';
import { linkToPanel } from './route.js';

/** A shape and a word, so that colour is never the only sign. */
export function badge({ health, state }) {
  return h(`span.state.${health}`, health === 'stale' && state !== 'unknown' ? `was ${state}` : state);
}

export const nameLink = row =>
  h('a.name', { href: linkToPanel(row.id), title: row.name }, h('bdi', shortName(row)));
export const age = ({ since }) =>
  since && h('span.muted', { title: clock(since) }, duration(serverTime() - since));
export const prose = (text = '') =>
  sentence(text)
    .split('`')
    .map((part, index) => (index % 2 ? h('code', part) : part));
export const note = text => h('p.note', prose(text));
export const section = (title, ...content) => h('section', h('h3', title), content);

export function machineLink(row) {
  if (row.kind !== 'unit' && row.kind !== 'container') return null;
  const machine = machineOf(row);
  if (row.on.length > 1) return plural(row.on.length, 'machine');
  return machine && h('a', { href: linkToPanel(machine.id) }, h('bdi', machine.name));
}

export const explanation = row => [
  row.reason && h('p.reason', prose(row.reason)),
  row.next && h('p.next', prose(row.next)),
];

/** The result of a resource: its value, or why there is none. */
export const whenLoaded = ({ value, error }, render) =>
  value == null ? note(error ?? 'Loading…') : render(value);

export function commandLine(text) {
  const copy = async ({ target }) => {
    getSelection().selectAllChildren(target.previousSibling);
    await navigator.clipboard?.writeText(text);
    target.textContent = 'Copied';
  };
  return h(
    'div.command',
    h('code', text),
    h('button.quiet', { onclick: copy, 'aria-label': `Copy ${text}` }, 'Copy'),
  );
}

export function showDialog(title, content, confirmButton) {
  const dialog = byId('dialog');
  const close = h('button', { onclick: () => dialog.close(), autofocus: '' }, confirmButton ? 'Cancel' : 'Close');
  dialog.replaceChildren(
    h('h2', { id: 'question' }, title),
    h('div', content),
    h('div.buttons', close, confirmButton),
  );
  dialog.showModal();
}
