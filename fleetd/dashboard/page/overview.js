// The first view: what needs attention, then the machines.
import { commandsOf } from './commands.js';
import { compose, derived, h } from './dom.js';
import { number, plural } from './format.js';
import { machineTable, pageTitle } from './lists.js';
import { kindName, model, partsOf, problems, rowsOf } from './model.js';
import { linkToPanel } from './route.js';
import { openClickedRow } from './table.js';
import { age, badge, explanation, machineLink, nameLink, note } from './widgets.js';

const MAX_PROBLEMS = 12;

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
    h('div.cause', explanation(row)),
    log,
  );
}

function attention() {
  const all = problems(),
    { complete, notice } = model.summary;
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
  ];
}

export const overview = () => compose(derived(attention), h('h2', 'Machines'), machineTable());
