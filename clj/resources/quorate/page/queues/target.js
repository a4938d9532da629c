// What the parts of a queue's or log's page share.

import { failure, get } from '../core/api.js';
import { needWrite } from '../core/state.js';

/**
 * Returns `load`, and reads the target's statistics first unless its rights are known. They also prove that a proxy
 * has not turned a name with a slash into the path of something else.
 * @template T
 * @param {Target} target @param {AbortSignal} signal @param {() => Promise<T>} load
 */
export async function withRights(target, signal, load) {
  target.rights ??= await get([target.path, '/stats'], { keys: target.keys }, signal);
  return load();
}

/** Why the target cannot be changed, or false. @param {Target} target */
export const needChange = target => needWrite(target.rights ?? { writable: false });

/** Whether the token has the right, whatever the state of the cluster. @param {Target} target */
export const mayChange = ({ rights }) => !!rights && rights.writable !== false;

/** An error for an action that was certainly not taken. @param {string} why @returns {Failure} */
export const conflict = why => Object.assign(new Error(why), { status: 409 });

/** Explains a 404 without the API's advice on parameters. @param {string} why */
export const ifMissing = why => (/** @type {unknown} */ thrown) => {
  throw failure(thrown).status === 404 ? conflict(why) : thrown;
};

/** @param {{ id?: string, ref?: string }} job */
export const idOf = ({ id, ref }) => id ?? `#${ref}`;

/** Unlike `idOf`, never the same for two jobs. @param {{ id?: string, ref?: string }} job */
export const rowId = ({ id, ref }) => JSON.stringify([id, ref]);
