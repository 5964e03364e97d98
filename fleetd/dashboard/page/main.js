// The frame: navigation, the state of the connection, the keyboard.
import { signIn } from './api.js';
import { auditView } from './audit.js';
import { byId, compose, h, patch, redraw, slot } from './dom.js';
import { capitalized, clock, duration, number } from './format.js';
import {
  containersView,
  eventsView,
  findView,
  machinesView,
  problemsView,
  servicesView,
  unitsView,
  volumesView,
} from './lists.js';
import { connect, model, problems, rowsOf, troubled } from './model.js';
import { overview, verdict } from './overview.js';
import { detailsPanel } from './panel.js';
import { linkTo, linkToPanel, readRoute, route } from './route.js';
import { storeView } from './store.js';
import { badge, prose, showDialog } from './widgets.js';

const hasCluster = () => model.summary.cluster != null;
const hasEngines = () => model.access !== 'fleet';
const VIEWS = [
  { name: 'overview', create: overview },
  { name: 'machines', create: machinesView, kinds: ['machine'] },
  { name: 'units', create: unitsView, kinds: ['unit'], listed: hasCluster },
  { name: 'containers', create: containersView, kinds: ['container'], listed: hasEngines },
  { name: 'services', create: servicesView, kinds: ['service'], listed: hasEngines },
  { name: 'volumes', create: volumesView, kinds: ['volume'], listed: () => rowsOf('volume').length > 0 },
  { name: 'store', create: storeView, kinds: ['store', 'member'], listed: hasCluster },
  { name: 'events', create: eventsView },
  { name: 'audit', create: auditView, listed: () => hasCluster() && hasEngines() },
  { name: 'problems', create: problemsView, listed: () => false },
];
const SHORTCUTS = [
  ['/', 'Find'],
  ['↓ ↑', 'Next and previous row'],
  ['Enter', 'Open its details'],
  ['← →', 'Switch between its tabs'],
  ['Esc', 'Close the details, or clear the search'],
  ['?', 'This list'],
];

const main = byId('main'),
  panel = byId('panel'),
  finder = byId('find');
const showView = slot(main),
  showPanel = slot(panel);
const viewKey = () => (route.find ? 'find' : `${route.view} ${route.prefix} ${route.from}`);
const rowLinks = () => [...main.querySelectorAll('a.name')];

function viewLink({ name, kinds }) {
  const count = troubled().filter(row => kinds?.includes(row.kind)).length;
  return h(
    'a',
    { href: `#/${name}`, 'aria-current': !route.find && name === route.view && 'page' },
    capitalized(name),
    count > 0 && h('span.count', number(count), h('span.unseen', ' not as desired')),
  );
}

function drawConnection() {
  const { lost, heard, access } = model;
  const state = lost
    ? `offline ${heard ? duration(Date.now() - heard) : ''}`
    : access === 'write'
      ? 'live'
      : 'live, read-only';
  patch(byId('connection'), (lost || heard > 0) && badge({ health: lost ? 'failed' : 'ok', state }));
  const since = heard > 0 && `Connection lost. This is the state of ${clock(heard)}. `;
  patch(byId('banner'), lost && [since, prose(lost.cause || !heard ? lost.message : 'Reconnecting…')]);
  document.body.classList.toggle('offline', !!lost);
}

function drawPage() {
  drawConnection();
  if (!model.heard) return;
  const { cluster } = model.summary,
    count = model.lost ? 'offline' : problems().length;
  patch(document.querySelector('title'), `${count ? `(${count}) ` : ''}${cluster ? `${cluster} – ` : ''}rmachine`);
  patch(byId('cluster'), cluster === '' ? location.hostname : cluster);
  patch(byId('summary'), verdict());
  patch(byId('views'), VIEWS.filter(view => view.listed?.() ?? true).map(viewLink));
  panel.hidden = !route.open;
  document.body.classList.toggle('split', !!route.open);
  showView(viewKey(), route.find ? findView : (VIEWS.find(view => view.name === route.view)?.create ?? overview));
  showPanel(route.open, signal => (route.open ? detailsPanel(route.open, signal) : compose()));
}

/** The focus enters a panel that opens, and returns to its row when it closes. */
function navigate() {
  const { open } = route,
    view = viewKey();
  readRoute();
  finder.value = route.find ?? '';
  if (view !== viewKey()) scrollTo(0, 0);
  drawPage();
  if (route.open && route.open !== open) panel.focus();
  else if (!route.open && !byId('top').contains(document.activeElement) && model.heard) {
    (rowLinks().find(link => link.hash === linkToPanel(open)) ?? main).focus({ preventScroll: true });
  }
}

function search(find) {
  history[route.find ? 'replaceState' : 'pushState'](null, '', linkTo({ find }));
  navigate();
}

function showShortcuts() {
  showDialog(
    'Keyboard shortcuts',
    h(
      'dl',
      SHORTCUTS.map(([key, effect]) => [h('dt', h('code', key)), h('dd', effect)]),
    ),
  );
}

/** What a key does where the focus is, if anything. */
function shortcut({ key, target }) {
  const step = offset => () => rowLinks()[rowLinks().indexOf(target) + offset]?.focus();
  const switchTab = sibling => () => {
    panel.querySelector('.tabs [aria-current]')?.[sibling]?.click();
    panel.focus();
  };
  if (key === 'Escape') return () => (route.open ? (location.hash = linkToPanel(null)) : route.find && search(''));
  if (target === finder) return { ArrowDown: step(1), Enter: () => rowLinks()[0]?.click() }[key];
  if (target.matches('input')) return null;
  const arrows = panel.contains(target)
    ? { ArrowRight: switchTab('nextSibling'), ArrowLeft: switchTab('previousSibling') }
    : { ArrowDown: step(1), ArrowUp: step(-1) };
  return { ...arrows, '/': () => finder.select(), '?': showShortcuts }[key];
}

addEventListener('keydown', event => {
  const action = !(event.ctrlKey || event.metaKey || event.altKey || byId('dialog').open) && shortcut(event);
  if (!action) return;
  event.preventDefault();
  action();
});
finder.oninput = () => search(finder.value);
byId('keys').onclick = showShortcuts;
addEventListener('hashchange', () => signIn().then(navigate));
addEventListener('draw', drawPage);
addEventListener('resize', redraw);
setInterval(redraw, 1000);

await signIn();
navigate();
connect();
