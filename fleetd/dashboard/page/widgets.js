// The small pieces that views share.
import { byId, h } from './dom.js';
import { clock, duration, plural, sentence, shortName } from './format.js';
import { machineOf, serverTime } from './model.js';
import { linkToPanel } from './route.js';

/** A shape and a word, so that colour is never the only sign. */
export function badge({ health, state }) {
  const past = `${/^\d/.test(state) ? 'had' : 'was'} ${state}`;
  return h(`span.state.${health}`, health === 'stale' && state !== 'unknown' ? past : state);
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
  if (!['unit', 'container', 'project'].includes(row.kind)) return null;
  const machine = machineOf(row);
  if (row.on.length > 1) return plural(row.on.length, 'machine');
  return machine && h('a', { href: linkToPanel(machine.id) }, h('bdi', machine.name));
}

export const explanation = row => [
  row.reason && h('p.reason', prose(row.reason)),
  row.next && h(row.manual ? 'p.remedy' : 'p.next', prose(row.next)),
];

/** Published ports, as links where the browser can reach them. */
export function portLinks(ports = [], limit = Infinity) {
  const link = ({ address, target, url }) =>
    url
      ? h('a', { href: url, target: '_blank', rel: 'noreferrer', title: `Port ${target} of the container` }, address)
      : h('span.muted', { title: `Port ${target} of the container; no link leads to it from here` }, address);
  const shown = ports.toSorted((a, b) => !a.url - !b.url).slice(0, limit);
  return h('span.ports', shown.map(link), ports.length > limit && h('small', `+${ports.length - limit}`));
}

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
