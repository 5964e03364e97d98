// The side panel: all about one row or key.
import { getJson, resource } from './api.js';
import { actionButtons, actionsOf, commandSection, commandsOf } from './commands.js';
import { compose, derived, h, slot } from './dom.js';
import { capitalized, clock, number, printable } from './format.js';
import { logView } from './log.js';
import { effectsOf, enginePath, isProblem, kindName, machineOf, model, partsOf, unitPath } from './model.js';
import { linkTo, linkToPanel, route } from './route.js';
import { keyDetails } from './store.js';
import { charts, usageOf, usageText } from './usage.js';
import {
  age,
  badge,
  commandLine,
  explanation,
  machineLink,
  nameLink,
  note,
  portLinks,
  prose,
  section,
  whenLoaded,
} from './widgets.js';

const MAX_PARTS = 50;
const PART_TITLES = {
  machine: 'Workload',
  stack: 'Services',
  store: 'Members',
};

const panelTitle = (kind, name) =>
  h(
    'div.panel-title',
    h('div', h('small', kind), h('h2', h('bdi', name))),
    h('a.button.quiet', { href: linkToPanel(null), 'aria-label': 'Close the details' }, '×'),
  );

/** Events outlive their row. */
const tabsOf = row => [
  ...Object.entries(row ? commandsOf(row) : {})
    .filter(([, command]) => command)
    .map(([tab]) => tab),
  'events',
];

export function detailsPanel(id, signal) {
  const body = h('div.panel-body'),
    show = slot(body),
    current = () => model.rows.get(id);
  signal.addEventListener('abort', () => show(null, () => compose()));
  if (id.startsWith('key/')) {
    const key = id.slice(4);
    return {
      nodes: [panelTitle('key', printable(key)), body],
      draw: () => show(id, signal => keyDetails(key, signal)),
    };
  }
  const activeTab = () => tabsOf(current()).find(tab => tab === route.tab) ?? tabsOf(current())[0];
  const tabs = {
    summary: signal => summaryTab(current, signal),
    log: signal => compose(logView(current(), signal), commandLine(commandsOf(current()).log)),
    file: signal => fileTab(current, signal),
    events: () => derived(() => timeline(id)),
  };
  const draw = () => show(`${activeTab()} ${current()?.on[0]}`, tabs[activeTab()]);
  return compose(
    derived(() => panelHead(id, current(), activeTab())),
    { nodes: [body], draw },
  );
}

function panelHead(id, row, activeTab) {
  if (!row) return panelTitle('no longer exists', model.events.find(event => event.id === id)?.name ?? id);
  const machine = machineLink(row);
  const tab = name =>
    h(
      'a',
      { href: linkTo({ tab: name }), 'aria-current': name === activeTab },
      name === 'file' && row.kind !== 'unit' ? 'Inspect' : capitalized(name),
    );
  return [
    panelTitle([kindName(row), machine && [' on ', machine]], row.name),
    h(
      'div.panel-state',
      h(
        'div.heading',
        h('p', badge(row), row.since && h('span.muted', ' for ', age(row))),
        actionButtons(row.name, actionsOf(row), row.cure),
      ),
      row.reason && h(isProblem(row) ? `div.callout.${row.health}` : 'div.callout', explanation(row)),
    ),
    h('nav.tabs', { 'aria-label': 'Details' }, tabsOf(row).map(tab)),
  ];
}

/** Changes with the row, and every ten seconds unless the store is slow. */
const freshness = row =>
  `${row.state} ${row.reason} ${row.since} ${model.summary.slow || Math.floor(Date.now() / 10_000)}`;

/** As `fleetctl why` prints it. */
function whyText({ name, explanation, reports }) {
  const troubled = (reports ?? []).filter(report => !['running', 'loaded'].includes(report.outcome));
  return [...troubled.map(report => report.sentence), `${name}: ${explanation}`].join('\n');
}

function summaryTab(current, signal) {
  const why = resource(() => getJson(unitPath('why', current()), signal));
  return derived(() => {
    const row = current(),
      parent = model.rows.get(row.parent);
    const links = rows => h('span.ports', rows.slice(0, MAX_PARTS).map(nameLink));
    const facts = Object.entries({
      'Caused by': row.causes && links(row.causes.map(id => model.rows.get(id)).filter(Boolean)),
      Affects: effectsOf(row).length > 0 && links(effectsOf(row)),
      Ports: row.ports && portLinks(row.ports),
      ...row.facts,
      'Part of': parent && nameLink(parent),
    }).filter(([, value]) => value);
    return [
      facts.length > 0 &&
        h(
          'dl',
          facts.map(([label, value]) => [h('dt', label), h('dd', h('bdi', value))]),
        ),
      row.kind === 'unit' &&
        row.state !== 'template' &&
        section(
          'Why',
          whenLoaded(why(freshness(row)), it => h('pre.why', whyText(it))),
        ),
      partsOf(row).length > 0 && partList(row),
      ['machine', 'unit', 'container'].includes(row.kind) && machineOf(row) && charts(row),
      commandSection(commandsOf(row).summary, actionsOf(row)),
    ];
  });
}

/** Problems first; on a machine, then what uses the most memory. */
function partList(row) {
  const isMachine = row.kind === 'machine';
  const here = part => ({ ...part, on: [row.id.slice('machine/'.length)] });
  const memory = part => (isMachine && usageOf(here(part), 'memory')) || 0;
  const parts = partsOf(row).toSorted((a, b) => isProblem(b) - isProblem(a) || memory(b) - memory(a));
  const remark = part =>
    isMachine
      ? ['cpu', 'memory']
          .map(it => usageText(here(part), it))
          .filter(Boolean)
          .join(' · ')
      : part.ports
        ? portLinks(part.ports, 1)
        : machineLink(part);
  return section(
    PART_TITLES[row.kind] ?? (parts[0].kind === 'unit' ? 'Instances' : 'Containers'),
    h(
      'ul.parts',
      parts.slice(0, MAX_PARTS).map(part => h('li', nameLink(part), badge(part), h('small', remark(part)))),
    ),
    parts.length > MAX_PARTS && note(`and ${number(parts.length - MAX_PARTS)} more`),
  );
}

async function fileOf(row, signal) {
  if (row.kind !== 'unit')
    return JSON.stringify(
      await getJson(enginePath(row) + (row.kind === 'container' ? '/json' : ''), signal),
      null,
      2,
    );
  const { options = [] } = await getJson(unitPath('units', row), signal);
  const line = ({ section, name, value = '' }, index) =>
    `${section === options[index - 1]?.section ? '' : `\n[${section}]\n`}${name}=${value}\n`;
  return options.map(line).join('').trim();
}

function fileTab(current, signal) {
  const file = resource(() => fileOf(current(), signal));
  return derived(() => [
    whenLoaded(file(freshness(current())), text => h('pre', text)),
    commandLine(commandsOf(current()).file),
  ]);
}

function timeline(id) {
  const events = model.events.filter(event => event.id === id).slice(0, MAX_PARTS);
  const entry = event =>
    h(
      'li',
      h('small', clock(event.since)),
      h(
        'div',
        badge(event),
        machineLink(event) && [' on ', machineLink(event)],
        h('p.muted', prose(event.reason)),
      ),
    );
  return events.length
    ? h('ul.timeline', events.map(entry))
    : note('It has not changed since the dashboard started.');
}
