// The names of queues, logs and locks: strings, or EDN with `keys=edn`.

import { state } from './state.js';

/** The `keys` parameter that lists all the names that the caller may see. */
export const allNames = () => state.me?.typed ? 'edn' : undefined;

/** A name from such a listing. Strings lose their quotes where that is unambiguous. @param {string} text */
export function listedName(text) {
  const plain = allNames() && /^"(\p{L}[\p{L}\d_. -]*)"$/u.exec(text);
  return plain ? { name: plain[1], keys: undefined } : { name: text, keys: allNames() };
}
