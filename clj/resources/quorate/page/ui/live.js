// Parts of a view that keep themselves up to date.

import { isDenied } from '../core/api.js';
import { h, patch } from '../core/dom.js';
import { poll } from '../core/poll.js';
import { needQuorum, onState, state } from '../core/state.js';
import { empty, notice } from './widgets.js';

/** Shows something about the cluster. @param {AbortSignal} signal @param {(cluster: Cluster) => Content} render */
export function fromCluster(signal, render) {
  const node = h('div', { class: 'live' });
  const draw = () => patch(node, state.cluster && render(state.cluster));
  onState(draw, signal);
  draw();
  return node;
}

/**
 * Shows what `load` returns. After a failure the last result stays, marked as stale. Unless the read is `local`, it
 * is not sent without a quorum, when it would only tie up one of the browser's few connections.
 * @template T
 * @param {AbortSignal} signal @param {(signal: AbortSignal) => Promise<T>} load @param {(value: T) => Content} render
 */
export function live(signal, load, render, { local = false } = {}) {
  const node = h('div', { class: 'live' });
  /** @type {{ value?: T, error?: Failure }} */
  let last = {};

  function draw() {
    const { value, error } = last;
    if (value === undefined) return patch(node, empty(error ? `Not available. ${error.message}` : 'Loading…'));
    patch(node, error && !state.error && notice(`Not up to date. ${error.message}`, 'warn'),
      h('div', { class: error && 'stale' }, render(value)));
  }

  const refresh = poll(signal, async attempt => {
    const blocked = !local && needQuorum();
    if (blocked) throw new Error(blocked);
    return load(attempt);
  }, outcome => {
    last = outcome.error && !isDenied(outcome.error) ? { ...last, ...outcome } : outcome;
    draw();
  });
  onState(draw, signal);
  draw();
  return { node, refresh, redraw: draw };
}
