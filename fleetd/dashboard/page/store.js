// The store: its members, its keys by prefix, and the revisions of a key. Keys are hexadecimal here.
import { follow, getJson, request, resource } from './api.js';
import { actionButtons, commandSection, tool } from './commands.js';
import { compose, derived, h } from './dom.js';
import { bytes, hexOf, printable, quoted, textOf } from './format.js';
import { DETAILS, NAME, STATE, pageTitle } from './lists.js';
import { model, rowsOf } from './model.js';
import { linkTo, linkToPanel, route } from './route.js';
import { table } from './table.js';
import { note, whenLoaded } from './widgets.js';

/** Counts the changes below the prefix on the screen. */
let storeChanges = 0;

const linkToPrefix = prefix => linkTo({ prefix, from: null, open: null });

export function storeView(signal) {
  const title = derived(() => {
    const store = rowsOf('store')[0];
    return pageTitle('Store', store && (store.reason ?? `${store.facts.Members} members answer`));
  });
  const columns = [NAME, STATE, DETAILS, ['Size', '.figure.second', row => row.facts.Size]];
  return compose(
    title,
    table('Members', columns, () => rowsOf('member'), 'No member has answered.'),
    h('h2', 'Keys'),
    model.access === 'fleet' ? note('Keys need an administrator’s certificate.') : keyBrowser(signal),
  );
}

function keyBrowser(signal) {
  const { prefix = '', from = '' } = route,
    query = new URLSearchParams({ prefix, from });
  const page = resource(() => getJson(`api/keys?${query}`, signal));
  follow(`api/watch?${query}`, { signal, opened: () => () => storeChanges++ });
  const current = () => page(`${storeChanges} ${rowsOf('store')[0]?.state}`);
  const entries = () => current().value?.entries.map(entry => ({ ...entry, id: `key/${entry.key}` })) ?? [];
  const link = ({ id, key, revision }) =>
    h(
      'a.name',
      { href: revision ? linkToPanel(id) : linkToPrefix(key) },
      h('bdi', printable(key.slice(prefix.length) || key)),
    );
  const columns = [
    ['Key', '', link],
    ['Revision', '.figure.muted', entry => entry.revision ?? 'prefix'],
  ];
  const empty = derived(() => current().error ?? (current().value ? 'No key has this prefix.' : 'Loading…'));
  const more = derived(() => {
    const from = current().value?.next;
    return from && h('p.note', h('a.button', { href: linkTo({ from }) }, 'Next page'));
  });
  const onchange = ({ target }) => (location.hash = linkToPrefix(hexOf(target.value)));
  const jump = h('input', { onchange, placeholder: 'Go to prefix', 'aria-label': 'Go to prefix' });
  return compose(
    h('div.toolbar', breadcrumbs(prefix), jump),
    table('Keys', columns, entries, empty.nodes),
    { ...empty, nodes: [] },
    more,
  );
}

function breadcrumbs(prefix) {
  const levels = prefix.match(/..(..)*?(2f|$)/g) ?? [];
  const crumb = (level, index) =>
    h('a', { href: linkToPrefix(levels.slice(0, index + 1).join('')) }, printable(level));
  return h(
    'nav.crumbs',
    { 'aria-label': 'Prefix' },
    h('a', { href: linkToPrefix('') }, 'All keys'),
    levels.map(crumb),
  );
}

export function keyDetails(key, signal) {
  const path = `api/key?${new URLSearchParams({ key })}`,
    name = printable(key);
  const history = resource(() => getJson(path, signal));
  const kvctl = verb => `${tool('kvctl')} ${verb} ${name.startsWith('-') ? '-- ' : ''}${quoted(name)}`;
  return derived(() =>
    whenLoaded(history(storeChanges), ({ revisions, compacted }) => {
      if (!revisions.length) return note('This key does not exist.');
      const actions = keyActions(path, revisions[0], kvctl);
      return [
        actionButtons(name, actions),
        revisions.map(keyRevision),
        revisions.at(-1).version > 1 &&
          note(compacted ? 'Older revisions were compacted.' : '`--rev` reads older revisions.'),
        commandSection(kvctl('get'), actions),
      ];
    }),
  );
}

function keyActions(path, { revision, value, size }, kvctl) {
  const change = method => body => request(`${path}&revision=${revision}`, { method, body });
  const text = textOf(value),
    remove = { verb: 'delete', command: () => kvctl('del'), run: change('DELETE') };
  // A text area would alter these.
  if (text == null || text.includes('\r') || size > value.length / 2) return [remove];
  const field = () => h('label', 'Value', h('textarea', { rows: 8 }, text));
  return [
    {
      verb: 'change',
      field,
      command: (value = 'VALUE') => `${kvctl('put')} ${quoted(value)}`,
      run: change('PUT'),
    },
    remove,
  ];
}

/** Lines that the revision before did not have are marked. */
function keyRevision(entry, index, revisions) {
  const linesOf = it => (it.lines ??= printable(it.value).split('\n'));
  const before = new Set(linesOf(revisions[index + 1] ?? entry));
  const remarks = [
    !index && 'current',
    bytes(entry.size),
    entry.size > entry.value.length / 2 && 'shortened',
    entry.leased && 'with a lease',
  ];
  return h(
    'section',
    h('div.heading', h('h3', `Revision ${entry.revision}`), h('small', remarks.filter(Boolean).join(' · '))),
    h(
      'pre',
      linesOf(entry).map(line => (before.has(line) ? `${line}\n` : h('ins', `${line}\n`))),
    ),
  );
}
