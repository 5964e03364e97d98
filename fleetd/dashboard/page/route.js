// What is shown is in the address: #/VIEW?find=TEXT&prefix=HEX&open=ID&tab=NAME.

export let route = {};

export function readRoute() {
  const [view, query] = location.hash.slice(2).split('?');
  route = { ...Object.fromEntries(new URLSearchParams(query)), view: view || 'overview' };
}

/** The present address with some parts changed; null removes one. */
export function linkTo(changes) {
  const { view, ...rest } = { ...route, ...changes };
  const query = new URLSearchParams(Object.entries(rest).filter(([, value]) => value)).toString();
  return `#/${view}${query && '?'}${query}`;
}

export const linkToPanel = (open, tab) => linkTo({ open, tab });
