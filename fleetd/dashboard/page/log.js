// The live log of a unit, container, service or machine, with a filter and a pause.
import { byLine, follow } from './api.js';
import { h, patch, redraw } from './dom.js';
import { number, plural } from './format.js';
import { enginePath, keyOf, unitPath } from './model.js';

const KEPT_LINES = 10_000,
  SHOWN_LINES = 500,
  MAX_LINE = 2000;

function logPath(row) {
  if (row.kind === 'machine') return `api/console/${keyOf(row)}`;
  if (row.kind === 'unit') return `${unitPath('journal', row)}?follow=1&lines=1000&machineID=${row.on[0]}`;
  return `${enginePath(row)}/logs?follow=1&stdout=1&stderr=1&tail=1000`;
}

/** Removes the 8-byte headers that Docker puts into the output of a container without a terminal. */
function unframed(receive) {
  let header = [],
    remaining;
  return chunk => {
    remaining ??= chunk[0] > 3 ? Infinity : 0;
    for (let at = 0; at < chunk.length;) {
      if (remaining) {
        const part = chunk.subarray(at, at + remaining);
        receive(part);
        at += part.length;
        remaining -= part.length;
      } else if (header.push(chunk[at++]) === 8) {
        remaining = header.slice(4).reduce((size, byte) => size * 256 + byte);
        header = [];
      }
    }
  };
}

export function logView(row, signal) {
  let lines = [],
    received = 0,
    paused = null,
    state = 'Connecting…',
    drawn,
    drawnTop = 0;
  const setPaused = isPaused => {
    paused = isPaused ? { lines: [...lines], received } : null;
    redraw();
  };
  const filter = h('input', {
    type: 'search',
    placeholder: 'Filter',
    'aria-label': 'Filter the log',
    oninput: redraw,
  });
  const button = h('button', { onclick: () => setPaused(!paused) }),
    status = h('small');
  const output = h('pre.log', { tabindex: 0, role: 'region', 'aria-label': 'Log' });
  output.onscroll = () => {
    const end = Math.min(drawnTop, output.scrollHeight - output.clientHeight);
    if (!paused && output.scrollTop < end - 20) setPaused(true);
  };

  function opened() {
    const fresh = [];
    state = 'Following';
    const receive = byLine(line => {
      lines = fresh;
      received++;
      lines.push(
        line.slice(0, MAX_LINE).replace(/\x1b\[[\d;?]*[a-z]|\r/gi, '') + (line.length > MAX_LINE ? '…' : ''),
      );
      if (lines.length > KEPT_LINES * 1.1) lines.splice(0, lines.length - KEPT_LINES);
    }, MAX_LINE);
    return row.kind === 'container' || row.kind === 'service' ? unframed(receive) : receive;
  }
  follow(logPath(row), { signal, opened, retry: 3000, ended: error => (state = error?.message ?? 'Ended') });

  function draw() {
    patch(button, paused ? 'Resume' : 'Pause');
    patch(status, paused ? `Paused, ${plural(Math.max(0, received - paused.received), 'new line')}` : state);
    const text = filter.value.toLowerCase(),
      version = `${paused?.received ?? received} ${text}`;
    if (version === drawn) return;
    drawn = version;
    const found = (paused?.lines ?? lines).filter(line => !text || line.toLowerCase().includes(text));
    const omitted =
      found.length > SHOWN_LINES
        ? `… the filter also searches ${number(found.length - SHOWN_LINES)} earlier lines\n`
        : '';
    patch(output, omitted + found.slice(-SHOWN_LINES).join('\n') || (text ? 'No line matches.' : 'No output.'));
    output.scrollTop = output.scrollHeight;
    drawnTop = output.scrollTop;
  }
  return { nodes: [h('div.toolbar', filter, status, button), output], draw };
}
