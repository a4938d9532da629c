// What the parts of a queue's or log's page share.

import { get } from '../core/api.js';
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

/** @param {{ id?: string, ref?: string }} job */
export const idOf = ({ id, ref }) => id ?? `#${ref}`;

/** Unlike `idOf`, never the same for two jobs. @param {{ id?: string, ref?: string }} job */
export const rowId = ({ id, ref }) => JSON.stringify([id, ref]);
