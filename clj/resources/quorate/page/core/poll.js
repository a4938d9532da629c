// Repeats reads while the tab is visible.

import { failure, isDenied } from './api.js';

const intervalMs = 2000;
const intervalMsMax = 10_000;

/** @type {Set<() => void>} */
const active = new Set();

/** Reloads everything on screen now. */
export function refreshAll() {
  for (const refresh of active) refresh();
}

document.addEventListener('visibilitychange', refreshAll);

/**
 * Runs one `load` at a time until `lifetime` ends. Returns a function that reloads at once and discards the
 * result of the load in progress. A load that is denied is not repeated unasked, because the server audits each one.
 * @template T
 * @param {AbortSignal | undefined} lifetime
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {(outcome: { value?: T, error?: Failure }) => void} deliver
 */
export function poll(lifetime, load, deliver) {
  let attempt = new AbortController();
  let timer = 0;

  function cancel() {
    attempt.abort();
    clearTimeout(timer);
  }

  async function refresh() {
    cancel();
    if (document.hidden || lifetime?.aborted) return;
    attempt = new AbortController();
    const { signal } = attempt;
    const started = performance.now();
    /** @type {{ value?: T, error?: Failure }} */
    const outcome = await load(signal).then(value => ({ value }), thrown => ({ error: failure(thrown) }));
    if (signal.aborted) return;
    // A slow server is asked less often.
    const pauseMs = Math.min(intervalMs + 2 * (performance.now() - started), intervalMsMax);
    if (!outcome.error || !isDenied(outcome.error)) timer = setTimeout(refresh, pauseMs);
    deliver(outcome);
  }

  active.add(refresh);
  lifetime?.addEventListener('abort', () => {
    cancel();
    active.delete(refresh);
  });
  queueMicrotask(refresh);
  return refresh;
}
