// Numbers, times and bytes as text.

const numbers = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });
const times = new Intl.DateTimeFormat([], { timeStyle: 'medium', hourCycle: 'h23' });
const days = new Intl.DateTimeFormat('en', { month: 'short', day: 'numeric' });

export const number = value => numbers.format(value < 10 ? value : Math.round(value));
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;
export const percent = share => `${number(share * 100)}%`;
export const capitalized = text => text[0].toUpperCase() + text.slice(1);

/** A daemon's message as a sentence, unless it may begin with a name. */
export const sentence = text => (/^(its?|no|the) /.test(text) ? capitalized(text).replace(/\.?$/, '.') : text);

/** Without the id that ends the name of a task's container. */
export const shortName = ({ name, kind }) => (kind === 'container' ? name.replace(/\.[a-z\d]{25}$/, '') : name);

export function bytes(count) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  return `${number(count / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

export function duration(milliseconds) {
  const seconds = Math.max(0, milliseconds / 1000);
  const [size, unit] = [
    [86400, 'days'],
    [3600, 'h'],
    [60, 'min'],
  ].find(([size]) => seconds >= 2 * size) ?? [1, 's'];
  return `${Math.floor(seconds / size)} ${unit}`;
}

/** With the day, unless that is today. */
export function clock(time) {
  const day = days.format(time);
  return (day === days.format() ? '' : `${day}, `) + times.format(time);
}

export const hexOf = text =>
  Array.from(new TextEncoder().encode(text), it => it.toString(16).padStart(2, '0')).join('');

/** The text that hexadecimal bytes encode, or null if they are binary. */
export function textOf(hex) {
  const data = Uint8Array.from(hex.match(/../g) ?? [], pair => parseInt(pair, 16));
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(data);
  return /[\0-\x08\ufffd]/.test(text) ? null : text;
}

/** The same with escapes for binary data. */
export const printable = hex =>
  textOf(hex) ?? hex.replace(/../g, pair => (pair >= '20' && pair < '7f' ? textOf(pair) : `\\x${pair}`));

/** As one word of a shell. */
export const quoted = word => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
