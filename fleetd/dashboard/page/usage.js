// CPU, memory and the like: fetched only for what is on the screen, and drawn as figures and charts.
import { getJson } from './api.js';
import { h, isScrolling, redraw } from './dom.js';
import { bytes, clock, number, percent } from './format.js';
import { has, keyOf, machineOf, model } from './model.js';
import { note } from './widgets.js';

const SAMPLE_INTERVAL = 10_000,
  MAX_HISTORIES = 200,
  MAX_FETCHES = 2;
const perSecond = format => value => `${format(value)}/s`;
const CHARTS = [
  ['cpu', 'CPU', percent],
  ['memory', 'Memory', bytes],
  ['disk', 'Disk', bytes],
  ['diskIO', 'Disk I/O', perSecond(bytes)],
  ['network', 'Network', perSecond(bytes)],
  ['requests', 'Requests', perSecond(number)],
  ['connections', 'Connections', perSecond(number)],
];
const RANGES = [
  [900, '15 min'],
  [3600, '1 h'],
  [21600, '6 h'],
];
const histories = new Map();
let fetches = 0,
  chartSeconds = 900,
  pointedAt = null;

/** What is known now; a newer history follows with a redraw. */
function historyOf(machine, query) {
  if (!machine) return {};
  const path = has(machine, 'member')
    ? `/fleet/v1/metrics/history?machineID=${keyOf(machine)}&${query}`
    : `api/engine/${keyOf(machine)}/metrics/history?${query}`;
  const entry = histories.get(path) ?? { due: 0 };
  const canAnswer = !has(machine, 'absent') && !(has(machine, 'member') && model.summary.slow);
  if (Date.now() > entry.due && !isScrolling() && fetches < MAX_FETCHES && canAnswer) {
    entry.due = Date.now() + SAMPLE_INTERVAL;
    histories.delete(path);
    histories.set(path, entry);
    if (histories.size > MAX_HISTORIES) histories.delete(histories.keys().next().value);
    fetches++;
    getJson(path, AbortSignal.timeout(SAMPLE_INTERVAL / 2))
      .catch(() => null)
      .then(history => {
        entry.history = history;
        fetches--;
        redraw();
      });
  }
  return entry.history ?? {};
}

/** A row's series. CPU is a share of all cores for a machine, else of one. */
function seriesOf(row, query) {
  const history = historyOf(machineOf(row), query),
    isMachine = row.kind === 'machine';
  const series = history.series?.find(it => it.kind === row.kind && (isMachine || it.name === row.name)) ?? {};
  const totals = isMachine ? { memory: history.memoryTotal, disk: history.diskTotal } : {};
  const cpu = isMachine ? series.cpu?.map(cores => cores && cores / history.cpus) : series.cpu;
  return { ...series, cpu, totals, start: history.start, step: history.step };
}

const latest = points => points?.slice(-3).findLast(point => point != null);

/** The present value for a unit or container that runs. */
export const usageOf = (row, metric) =>
  row.health === 'ok' || row.state === 'unhealthy' ? latest(seriesOf(row, 'seconds=30')[metric]) : null;

export function usageText(row, metric) {
  const value = usageOf(row, metric);
  return value != null && (metric === 'cpu' ? percent : bytes)(value);
}

export function gauge(machine, metric) {
  const series = seriesOf(machine, 'kind=machine&seconds=30');
  const share = latest(series[metric]) / (series.totals[metric] ?? 1);
  if (has(machine, 'absent') || !isFinite(share)) return h('span.muted', '–');
  const bar = h(
    'svg',
    { viewBox: '0 0 1 1', preserveAspectRatio: 'none', 'aria-hidden': true },
    h('path', { d: `M0 0H${share}V1H0` }),
  );
  return h(share >= 0.9 ? 'span.gauge.high' : 'span.gauge', bar, percent(share));
}

/** Lines and the areas below them, with gaps where there is no sample. */
function plot(points, top) {
  let line = '',
    area = '';
  points.forEach((point, x) => {
    if (point == null) return;
    const y = (100 - (95 * point) / top).toFixed(1),
      begins = points[x - 1] == null;
    line += begins ? `M${x} ${y}h0` : `L${x} ${y}`;
    area += `${begins ? `M${x} 100` : ''}L${x} ${y}${points[x + 1] == null ? 'V100' : ''}`;
  });
  const last = Math.max(1, points.length - 1);
  const cursor = pointedAt != null && h('path.cursor', { d: `M${pointedAt * last} 0V100` });
  const pointAt = share => {
    pointedAt = share;
    redraw();
  };
  return h(
    'svg',
    {
      viewBox: `0 0 ${last} 100`,
      preserveAspectRatio: 'none',
      'aria-hidden': true,
      onpointermove: event => pointAt(event.offsetX / event.currentTarget.clientWidth),
      onpointerleave: () => pointAt(null),
    },
    h('path.area', { d: area }),
    h('path.line', { d: line }),
    cursor,
  );
}

const sampleTime = ({ start, skipped, step }, index) => clock((start + (skipped + index) * step) * 1000);

function chart(series, [metric, title, format], isLive) {
  const points = series[metric].slice(series.skipped),
    total = series.totals[metric],
    peak = Math.max(...points);
  const index = Math.round((pointedAt ?? 1) * (points.length - 1));
  const value = pointedAt == null ? latest(points) : points[index];
  const remark =
    pointedAt == null && isLive
      ? `peak ${format(peak)}${total ? ` of ${format(total)}` : ''}`
      : `at ${sampleTime(series, index)}`;
  return h(
    'figure',
    h('figcaption', title, h('b', value == null ? '–' : format(value))),
    plot(points, total || peak * 1.2 || 1),
    h('small', remark),
  );
}

export function charts(row) {
  const name = row.kind === 'machine' ? '' : `&name=${encodeURIComponent(row.name)}`;
  const series = seriesOf(row, `kind=${row.kind}${name}&seconds=${chartSeconds}`);
  const isLive = !has(machineOf(row), 'absent');
  const kinds = CHARTS.filter(([metric]) => series[metric]);
  series.skipped = Math.min(...kinds.map(([metric]) => series[metric].findIndex(point => point != null)));
  const figures = kinds.map(kind => chart(series, kind, isLive));
  const range = ([seconds, label]) =>
    h(
      'button.quiet',
      {
        'aria-pressed': `${seconds === chartSeconds}`,
        onclick() {
          chartSeconds = seconds;
          redraw();
        },
      },
      label,
    );
  const since = kinds.length > 0 && h('small', ` since ${sampleTime(series, 0)}`);
  const title = row.on.length > 1 ? `History on ${machineOf(row).name}` : 'History';
  return h(
    'section',
    h('div.heading', h('h3', title, since), RANGES.map(range)),
    figures.length
      ? h('div.charts', figures)
      : note(isLive ? 'No samples in this period.' : 'The history is on the machine, which does not answer.'),
  );
}
