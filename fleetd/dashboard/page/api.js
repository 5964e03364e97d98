// Requests to the server.
import { redraw } from './dom.js';

export const pause = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds));

/** Fetches with the session's key, and throws the server's message on a failure. */
export async function request(path, options = {}, key = localStorage.getItem('session')) {
  const headers = { 'Content-Type': 'application/json', ...(key && { Authorization: `Bearer ${key}` }) };
  const response = await fetch(path, { ...options, headers, cache: 'no-store' }).catch(() => {
    throw new Error('The server does not answer.');
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({}));
  throw new Error(body.error?.message ?? body.message ?? response.statusText, { cause: response.status });
}

export const getJson = async (path, signal) => (await request(path, { signal })).json();

/** Trades the one-time token in the address, if there is one, for a session. */
export async function signIn() {
  const token = location.hash.match(/^#(\w{32})$/)?.[1];
  if (!token) return;
  history.replaceState(null, '', '#/overview');
  const response = await request('api/session', { method: 'POST' }, token).catch(() => null);
  if (response) localStorage.setItem('session', await response.json());
}

/**
 * Keeps a stream open until the signal is aborted, but not in a hidden tab: all tabs share six connections.
 * opened() returns the function that gets the chunks. A stream that is silent for `timeout` has failed.
 * The pause before the next attempt doubles with each one that is refused, up to `maxRetry`.
 */
export async function follow(path, { signal, timeout, opened, ended, retry = 1000, maxRetry = 30_000 }) {
  let delay = retry;
  while (!signal?.aborted) {
    if (document.hidden)
      await new Promise(resolve => addEventListener('visibilitychange', resolve, { once: true }));
    const attempt = new AbortController();
    const abort = () => attempt.abort();
    addEventListener('visibilitychange', abort, { signal: attempt.signal });
    signal?.addEventListener('abort', abort, { signal: attempt.signal });
    let failure,
      timer = timeout && setTimeout(abort, timeout);
    try {
      signal?.throwIfAborted();
      const reader = (await request(path, { signal: attempt.signal })).body.getReader();
      const receive = opened();
      delay = retry;
      for (let chunk; (chunk = (await reader.read()).value);) {
        clearTimeout(timer);
        timer = timeout && setTimeout(abort, timeout);
        await receive(chunk);
        redraw();
      }
    } catch (error) {
      failure = error;
    }
    abort();
    if (document.hidden) continue;
    ended?.(failure);
    redraw();
    await pause(delay);
    delay = Math.min(delay * 2, maxRetry);
  }
}

/** Returns a receiver of chunks that passes on complete lines, and pieces of those beyond `limit`. */
export function byLine(receive, limit = Infinity) {
  const decoder = new TextDecoder();
  let rest = '';
  return chunk => {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split('\n');
    rest = lines.at(-1).length > limit ? '' : lines.pop();
    lines.forEach(receive);
  };
}

/** Returns get(version): {value} or {error} of the last load, which is repeated when the version differs. */
export function resource(load) {
  let result = {},
    loaded = result,
    busy = false;
  return version => {
    if (version !== loaded && !busy) {
      [loaded, busy] = [version, true];
      load()
        .then(
          value => ({ value }),
          error => ({ error: error.message }),
        )
        .then(outcome => {
          [result, busy] = [outcome, false];
          redraw();
        });
    }
    return result;
  };
}
