// The rows and events of the server (see src/rows/mod.rs), and selections of them.
import { byLine, follow, request } from './api.js';

const MAX_EVENTS = 1000;
const KINDS = ['store', 'machine', 'member', 'kubernetes', 'node', 'unit', 'stack', 'service', 'volume', 'project', 'container', 'pod'];
const collator = new Intl.Collator('en', { numeric: true });
const selections = new Map();

export const model = {
  rows: new Map(),
  sorted: [],
  events: [],
  summary: {},
  access: '',
  heard: 0,
  skew: 0,
  lost: null,
};

export function connect() {
  const opened = () => {
    let count = 0;
    return byLine(line => applyUpdate(JSON.parse(line), count++ === 0));
  };
  follow('api/rows', { timeout: 10_000, maxRetry: 1000, opened, ended: error => (model.lost = error ?? {}) });
  setInterval(() => document.hidden && request('api/alive').catch(() => {}), 60_000);
}

function applyUpdate({ now, access, summary, rows, removed, events }, isFirst) {
  Object.assign(model, { access, summary, heard: Date.now(), skew: now - Date.now(), lost: null });
  if (isFirst) Object.assign(model, { rows: new Map(), sorted: [], events: [] });
  else if (!rows.length && !removed.length && !events.length) return;
  const added = rows.filter(row => !model.rows.has(row.id));
  const unsorted = rows.some(row => model.rows.get(row.id)?.name !== row.name);
  for (const row of rows) model.rows.set(row.id, Object.assign(row, { facts: Object.fromEntries(row.facts) }));
  for (const id of removed) model.rows.delete(id);
  model.sorted = model.sorted
    .map(row => model.rows.get(row.id))
    .filter(Boolean)
    .concat(added);
  if (unsorted)
    model.sorted.sort((a, b) => KINDS.indexOf(a.kind) - KINDS.indexOf(b.kind) || collator.compare(a.name, b.name));
  model.events = [...events.reverse(), ...model.events].sort((a, b) => b.since - a.since).slice(0, MAX_EVENTS);
  selections.clear();
}

/** Computes once for each state of the model. */
export function selection(name, compute) {
  if (!selections.has(name)) selections.set(name, compute());
  return selections.get(name);
}

export const serverTime = () => Date.now() + model.skew;
export const keyOf = row => row.id.split('/').pop();
export const has = (row, trait) => row?.traits?.includes(trait);
export const machineOf = row => (row.kind === 'machine' ? row : model.rows.get(`machine/${row.on[0]}`));
export const kindName = row =>
  ({ member: 'store member', project: 'compose project', kubernetes: 'control plane' })[row.kind] ?? row.kind;
export const isProblem = row => row.health === 'failed' || row.health === 'warning';
export const rowsOf = kind => selection(kind, () => model.sorted.filter(row => row.kind === kind));
export const unitPath = (resource, row) => `/fleet/v1/${resource}/${encodeURIComponent(row.name)}`;
export const enginePath = row => `api/engine/${row.on[0]}/${row.kind}s/${keyOf(row)}`;

/** Everything that is not as desired, failures first. Stacks and projects only repeat their parts. */
export const troubled = () =>
  selection('troubled', () =>
    ['failed', 'warning'].flatMap(health =>
      model.sorted.filter(row => row.health === health && row.kind !== 'stack' && row.kind !== 'project'),
    ),
  );

/** Those of them that no other explains. */
export const problems = () => selection('problems', () => troubled().filter(row => !row.causes));

export const effectsOf = row =>
  selection('effects', () => indexBy(troubled(), effect => effect.causes ?? [])).get(row.id) ?? [];

/** A machine's workload, a template's instances, a stack's services, the containers of a service, unit or project. */
export const partsOf = row => selection('parts', () => indexBy(model.sorted, wholesOf)).get(row.id) ?? [];

/** On its machine, a unit stands for its container. */
function wholesOf(row) {
  const isWorkload = row.kind === 'unit' || (row.kind === 'container' && !row.parent?.startsWith('unit/'));
  return [...(row.parent ? [row.parent] : []), ...(isWorkload ? row.on.map(id => `machine/${id}`) : [])];
}

function indexBy(rows, keysOf) {
  const index = new Map();
  for (const row of rows) for (const key of keysOf(row)) index.get(key)?.push(row) ?? index.set(key, [row]);
  return index;
}

export const matching = text =>
  selection(`find ${text}`, () => {
    const words = text.toLowerCase().split(/\s+/);
    return model.sorted.filter(row => {
      const about = [row.name, row.kind, row.state, row.reason, machineOf(row)?.name, ...Object.values(row.facts)];
      const haystack = [...about, ...(row.ports ?? []).map(port => port.address)].join(' ').toLowerCase();
      return words.every(word => haystack.includes(word));
    });
  });
