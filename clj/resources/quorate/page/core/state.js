// What all views share: the cluster's status, the caller's rights, and what these rule out.

import { get, isDenied, setToken } from './api.js';
import { isRemoved } from './health.js';
import { poll, refreshAll } from './poll.js';

/** @type {{ cluster?: Cluster, me?: Identity, error?: Failure, updated?: number }} */
export const state = {};

const changes = new EventTarget();
const signedOut = { cluster: undefined, me: undefined, error: undefined, updated: undefined };

/** @param {typeof state} change */
function publish(change) {
  Object.assign(state, change);
  changes.dispatchEvent(new Event('change'));
}

/** @param {() => void} listener @param {AbortSignal} [signal] */
export const onState = (listener, signal) => changes.addEventListener('change', listener, { signal });

export function watchState() {
  poll(undefined, signal => Promise.all([get('_cluster', {}, signal), get('_whoami', {}, signal)]),
    ({ value, error }) => {
      if (value) publish({ cluster: value[0], me: value[1], error, updated: Date.now() });
      else publish(error && isDenied(error) ? { ...signedOut, error } : { error });
    });
}

/** @param {string} secret empty to sign out */
export function switchToken(secret) {
  setToken(secret);
  publish(signedOut);
  refreshAll();
}

// Each of these returns why an action is impossible, or false.

export const needServer = () => !!state.error && 'The server is unavailable.';

export const needQuorum = () => needServer()
  || (!!state.cluster && isRemoved(state.cluster) && 'This server was removed from the cluster; use another one.')
  || (!state.cluster?.leader && 'The cluster has no leader.');

export const needAdmin = () => !state.me?.admin && 'This requires an admin token.';

export const needTyped = () => !state.me?.typed && 'This requires a token, or a direct connection on loopback.';

/** @param {{ writable?: boolean }} target */
export const needWrite = ({ writable }) => (writable === false && 'Your token has read-only access.') || needQuorum();
