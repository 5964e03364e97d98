// A table of any length. Only the rows near the screen exist; two spacers stand for the others.
import { h, isScrolling, patch } from './dom.js';
import { route } from './route.js';

/** As in views.css. */
const ROW_HEIGHT_REM = 3;
const SPARE_ROWS = 8;

/** A column is [title, classes, cell(row)]. The first link of class `name` stands for its row. */
export function table(label, columns, getRows, emptyText) {
  const spacer = () => h('tr.spacer', { 'aria-hidden': true });
  const above = spacer(),
    below = spacer(),
    body = h('tbody', { onclick: openClickedRow }, above, below);
  const titles = columns.map(([title, classes]) => h(`th${classes}`, title));
  const element = h('table', { 'aria-label': label }, h('thead', h('tr', { 'aria-rowindex': 1 }, titles)), body);
  const empty = h('p.empty', emptyText);
  let shown = new Map();

  function draw() {
    const rows = getRows();
    const height = ROW_HEIGHT_REM * parseFloat(getComputedStyle(document.documentElement).fontSize);
    const count = Math.ceil(innerHeight / height) + 2 * SPARE_ROWS;
    const passed = Math.floor(-body.getBoundingClientRect().top / height);
    const first = Math.max(0, Math.min(passed - SPARE_ROWS, rows.length - count));
    const visible = new Map(rows.slice(first, first + count).map(row => [row.number ?? row.id, row]));
    for (const [key, line] of shown) if (!visible.has(key)) line.remove();
    let previous = above;
    shown = new Map(
      [...visible].map(([key, row], index) => {
        const line = shown.get(key) ?? h('tr');
        line.setAttribute('aria-rowindex', first + index + 2);
        line.classList.toggle('selected', row.id === route.open);
        if (line.row !== row || !isScrolling())
          patch(
            line,
            columns.map(([, classes, cell]) => h(`td${classes}`, cell(row))),
          );
        line.row = row;
        if (previous.nextSibling !== line) previous.after(line);
        previous = line;
        return [key, line];
      }),
    );
    above.style.height = `${first * height}px`;
    below.style.height = `${(rows.length - first - visible.size) * height}px`;
    element.setAttribute('aria-rowcount', rows.length + 1);
    element.hidden = rows.length === 0;
    empty.hidden = rows.length > 0;
  }
  return { nodes: [h('div.card', element, empty)], draw };
}

export function openClickedRow({ target }) {
  if (!target.closest('a, button') && getSelection().isCollapsed)
    target.closest('tr, li')?.querySelector('a.name')?.click();
}
