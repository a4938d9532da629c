// Reads and writes keys. Every write is conditional on the revision that the user saw.

import { failure, get, post, request } from '../core/api.js';
import { state } from '../core/state.js';
import { fromBytes, toBytes } from '../values/encodings.js';

const consistency = () => state.cluster?.leader ? undefined : 'local';

/** @param {string} key */
export const fitsUrl = key => encodeURIComponent(key).length < 2000;

/**
 * Browsers and proxies normalize paths, which would select another key. Such keys go through transactions, which
 * are not used throughout because their guards need read access.
 * @param {string} key
 */
const fitsPath = key => fitsUrl(key) && !/^(_|metrics$)|(^|\/)\.{0,2}(\/|;|$)|[\p{Cc}\\%]/u.test(key);

/** Turns an error with this status into undefined. @param {number} status */
const unless = status => (/** @type {unknown} */ thrown) => {
  if (failure(thrown).status !== status) throw thrown;
  return undefined;
};

/** @param {Space} keys @param {Query} query @param {AbortSignal} signal */
export const list = (keys, query, signal) => get('_keys', { keys, consistency: consistency(), ...query }, signal);

/**
 * A listing can be read from the local replica, whereas a transaction needs a quorum.
 * @param {Address} address @param {boolean} isListed @param {AbortSignal} signal @returns {Promise<Entry | undefined>}
 */
async function readValue({ keys, key }, isListed, signal) {
  if (!fitsPath(key)) {
    const found = isListed
      ? (await list(keys, { prefix: key, limit: 1, values: true }, signal)).keys.find(one => one.key === key)
      : (await post('_txn', { keys }, transaction([], { get: key }))).results[0];
    return found ? { revision: found.revision, payload: found } : undefined;
  }
  const response = await request('GET', encodeURIComponent(key), { keys, consistency: consistency() }, { signal })
    .catch(unless(404));
  return response && {
    // Revisions stay below 2^53. A compressing proxy may have weakened the ETag.
    revision: Number(response.headers.get('ETag')?.match(/\d+/)),
    payload: response.headers.get('Content-Type')?.includes('edn') ? { edn: await response.text() }
      : fromBytes(new Uint8Array(await response.arrayBuffer())),
  };
}

/**
 * A function that returns the key's entry, if it exists. It fetches the value only if that has changed since `known`.
 * @param {Address} address @returns {(known: Entry | undefined, signal: AbortSignal) => Promise<Entry | undefined>}
 */
export function reader(address) {
  let mayList = fitsUrl(address.key);
  return async (known, signal) => {
    const query = { prefix: address.key, limit: 1, ttl: !consistency(), rights: true };
    // A grant may cover a key, but not the key as a prefix.
    const page = mayList ? await list(address.keys, query, signal).catch(unless(403)) : undefined;
    mayList = !!page;
    const first = page?.keys[0];
    const isSame = first?.key === address.key;
    const entry = isSame && first.revision === known?.revision ? known : await readValue(address, isSame, signal);
    // The server may spell an EDN key differently.
    const listed = isSame || first?.revision === entry?.revision ? first : undefined;
    return entry && { ...entry, writable: listed?.writable, expiry: query.ttl ? listed : undefined };
  };
}

/** @param {object[]} guards @param {object} operation */
const transaction = (guards, operation) => ({ if: guards, then: [operation] });

/**
 * Stores `payload`, or deletes the key without one. Without a `revision`, the key must not exist.
 * @param {Address} address @param {number | undefined} revision @param {Payload} [payload] @param {Query} expiry
 */
export async function write({ keys, key }, revision, payload, expiry = {}) {
  if (fitsPath(key)) {
    const headers = {
      [revision ? 'If-Match' : 'If-None-Match']: revision ? `"${revision}"` : '*',
      'Content-Type': payload?.edn === undefined ? 'application/octet-stream' : 'application/edn',
    };
    const options = { headers, body: payload && toBytes(payload) };
    const sent = request(payload ? 'PUT' : 'DELETE', encodeURIComponent(key), { keys, ...expiry }, options);
    if (await sent.catch(unless(412))) return;
  } else {
    const guard = revision ? { key, revision } : { key, exists: false };
    const operation = payload ? { put: key, ...payload, ...expiry } : { delete: key };
    if ((await post('_txn', { keys }, transaction([guard], operation))).succeeded) return;
  }
  throw new Error(revision
    ? 'Another client has changed or deleted this key, so nothing was written. Review its current value first.'
    : 'This key already exists, so nothing was written. Open it, or choose another name.');
}
