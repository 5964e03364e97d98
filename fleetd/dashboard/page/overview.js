// The first view: what needs attention, then the machines.
import { commandsOf, cureOf } from './commands.js';
import { compose, derived, h } from './dom.js';
import { number, plural, shortName } from './format.js';
import { machineTable, pageTitle } from './lists.js';
import { effectsOf, kindName, model, partsOf, problems, rowsOf } from './model.js';
import { linkToPanel } from './route.js';
import { openClickedRow } from './table.js';
import { age, badge, explanation, machineLink, nameLink, note, prose } from './widgets.js';

const MAX_PROBLEMS = 12,
  MAX_EFFECTS = 6;

export function verdict() {
  const count = problems().length;
  if (count) return `${plural(count, 'thing')} ${count === 1 ? 'needs' : 'need'} attention`;
  return model.summary.complete ? 'Nothing needs attention' : 'Checking…';
}

function census() {
  const kinds = ['machine', 'unit', 'container', 'service'].filter(kind => rowsOf(kind).length);
  const { Members, Leader } = rowsOf('store')[0]?.facts ?? {};
  const store = Members ? [`store ${Members}, ${Leader ? `leader ${Leader}` : 'no leader'}`] : [];
  return [...kinds.map(kind => plural(rowsOf(kind).length, kind)), ...store].join(' · ');
}

function problem(row) {
  const machine = machineLink(row);
  const hasLog = row.kind === 'service' ? partsOf(row).length > 0 : commandsOf(row).log;
  const log =
    hasLog && h('a.button', { href: linkToPanel(row.id, 'log'), 'aria-label': `Log of ${row.name}` }, 'Log');
  return h(
    'li',
    h('div.subject', nameLink(row), h('small', kindName(row), machine && [' on ', machine])),
    h('div.condition', badge(row), row.since && h('small', 'for ', age(row))),
    h('div.cause', explanation(row), cureOf(row)),
    log,
    effects(row),
  );
}

/** What follows from a problem, and ends with it. */
function effects(row) {
  const all = effectsOf(row);
  const halted = row.kind === 'machine' ? partsOf(row).filter(it => it.health === 'stale' && it.state === 'running') : [];
  if (!all.length && !halted.length) return null;
  const effect = it =>
    h(
      'div.effect',
      h('span', h('a', { href: linkToPanel(it.id) }, h('bdi', shortName(it))), it.kind !== 'store' && ` · ${kindName(it)}`),
      badge(it),
      h('p', prose(it.kind === 'store' || it.kind === 'member' ? it.next : it.reason)),
    );
  const names = halted.slice(0, MAX_EFFECTS).map(shortName).join(', ');
  return h(
    'div.effects',
    { role: 'group', 'aria-label': `Effects of ${row.name}` },
    all.slice(0, MAX_EFFECTS).map(effect),
    all.length > MAX_EFFECTS && h('p', `and ${number(all.length - MAX_EFFECTS)} more`),
    halted.length > 0 &&
      h(
        'div.effect',
        h('span', 'Its workload'),
        badge(halted[0]),
        h('p', names, halted.length > MAX_EFFECTS && ` and ${number(halted.length - MAX_EFFECTS)} more`),
      ),
  );
}

function attention() {
  const all = problems(),
    { complete, notice, slow } = model.summary;
  const calm = complete
    ? h('span.state.ok', 'Everything is in its desired state.')
    : 'Waiting for the first answers.';
  return [
    pageTitle(verdict(), census()),
    all.length
      ? h(
          'ul.card.problems',
          { 'aria-label': 'Needs attention', onclick: openClickedRow },
          all.slice(0, MAX_PROBLEMS).map(problem),
        )
      : h('p.card.empty', calm),
    all.length > MAX_PROBLEMS &&
      h('p.note', h('a.button', { href: '#/problems' }, `Show all ${number(all.length)}`)),
    model.access === 'fleet'
      ? note('Containers, services and keys need an administrator’s certificate.')
      : notice && note(notice),
    slow &&
      rowsOf('store')[0]?.health === 'ok' &&
      note('The store answers slowly. Usage and health are read less often until it recovers.'),
  ];
}

export const overview = () => compose(derived(attention), h('h2', 'Machines'), machineTable());
