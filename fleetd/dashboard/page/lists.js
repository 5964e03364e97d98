// The views that are one table.
import { compose, derived, h } from './dom.js';
import { clock, number, plural, shortName } from './format.js';
import { isProblem, kindName, matching, model, partsOf, problems, rowsOf, selection, troubled } from './model.js';
import { linkToPanel, route } from './route.js';
import { table } from './table.js';
import { gauge, usageText } from './usage.js';
import { age, badge, machineLink, nameLink, portLinks, prose } from './widgets.js';

const MAX_CHIPS = 3;

export const NAME = ['Name', '', nameLink];
export const STATE = ['State', '.medium', badge];
export const DETAILS = [
  'Details',
  '.wide.third.muted',
  row => prose(row.reason ?? row.facts?.Description ?? row.facts?.Image ?? row.facts?.Address ?? row.facts?.Services),
];
const KIND = ['Kind', '.short.second.muted', kindName];
const MACHINE = ['Machine', '.short.second', machineLink];
const AGE = ['For', '.figure.second', age];
const NESTED_NAME = [
  'Name',
  '',
  row => (/^(stack|project)\//.test(row.parent) ? h('span.nested', nameLink(row)) : nameLink(row)),
];
const PORTS = ['Ports', '.medium.second', row => portLinks(row.ports, 1)];
const MIXED = [NAME, STATE, KIND, MACHINE, DETAILS, AGE];
const USAGE = [
  ['CPU', '.figure.third', row => usageText(row, 'cpu')],
  ['Memory', '.figure.second', row => usageText(row, 'memory')],
  AGE,
];

function chips(machine) {
  const parts = partsOf(machine)
    .filter(row => (row.health === 'stale' ? row.state === 'running' : row.health !== 'idle'))
    .sort((a, b) => isProblem(b) - isProblem(a));
  const chip = row =>
    h(
      'a.chip',
      { href: linkToPanel(row.id), title: `${row.name}: ${row.state}`, tabindex: -1 },
      h(`span.state.${row.health}`, shortName(row).replace(/\.service$/, '')),
    );
  return h(
    'div.chips',
    parts.slice(0, MAX_CHIPS).map(chip),
    parts.length > MAX_CHIPS && h('small', `+${parts.length - MAX_CHIPS}`),
  );
}

export const machineTable = () =>
  table(
    'Machines',
    [
      NAME,
      ['State', '.medium', row => [badge(row), ' ', row.health !== 'ok' && age(row)]],
      ...['CPU', 'Memory', 'Disk'].map(title => [title, '.short.second', row => gauge(row, title.toLowerCase())]),
      ['Workload', '.wide.third', chips],
    ],
    () => rowsOf('machine'),
    prose('No machines yet. `rmachine create NAME` makes one.'),
  );

export const pageTitle = (title, subtitle) => h('div.title', h('h1', title), h('p', subtitle));

export function tally(kind) {
  const count = troubled().filter(row => row.kind === kind).length;
  return plural(rowsOf(kind).length, kind) + (count ? ` · ${number(count)} not as desired` : '');
}

const listView = (title, subtitle, columns, getRows, emptyText) => () =>
  compose(
    derived(() => pageTitle(title, subtitle())),
    table(title, columns, getRows, prose(emptyText)),
  );

/** Each group followed by its parts, then the rows that are in none. */
const grouped = (group, kind) => () =>
  selection(`by ${group}`, () => [
    ...rowsOf(group).flatMap(whole => [whole, ...partsOf(whole)]),
    ...rowsOf(kind).filter(row => !row.parent?.startsWith(`${group}/`)),
  ]);

export const machinesView = () =>
  compose(
    derived(() => pageTitle('Machines', tally('machine'))),
    machineTable(),
  );

export const unitsView = listView(
  'Units',
  () => tally('unit'),
  [NAME, STATE, MACHINE, DETAILS, ...USAGE],
  () => rowsOf('unit'),
  'No units. `fleetctl start FILE` runs one.',
);

export const containersView = listView(
  'Containers',
  () => tally('container'),
  [
    NESTED_NAME,
    STATE,
    PORTS,
    MACHINE,
    ['Details', '.third.muted', row => (row.kind === 'project' ? kindName(row) : DETAILS[2](row))],
    ...USAGE,
  ],
  grouped('project', 'container'),
  'No containers. `docker run IMAGE` starts one.',
);

export const servicesView = listView(
  'Services and stacks',
  () => tally('service'),
  [NESTED_NAME, STATE, KIND, DETAILS, PORTS],
  grouped('stack', 'service'),
  'No services. `docker service create` or `docker stack deploy` starts some.',
);

export const volumesView = listView(
  'Volumes',
  () => tally('volume'),
  [NAME, STATE, MACHINE, ['Last backup', '.medium', row => row.facts['Last backup']], DETAILS],
  () => rowsOf('volume'),
  'No service has a volume.',
);

export const eventsView = listView(
  'Events',
  () => 'Changes of state, newest first',
  [['Time', '.time.muted', event => clock(event.since)], NAME, STATE, KIND, MACHINE, DETAILS],
  () => model.events,
  'Nothing has changed since the dashboard started.',
);

export const problemsView = listView(
  'Needs attention',
  () => plural(problems().length, 'problem'),
  MIXED,
  problems,
  'Nothing needs attention.',
);

export const findView = listView(
  'Find',
  () => `${plural(matching(route.find).length, 'result')} for “${route.find}”`,
  MIXED,
  () => matching(route.find),
  'Nothing has this name, state, machine or image.',
);
