// The state of the key tree: which folders are open, and one page of each.

import { failure } from '../core/api.js';
import { loadPage } from '../ui/paging.js';
import { list } from './store.js';

/** Each open folder costs a request per refresh. */
const openMax = 8;

/** @param {Space} keys @param {string} prefix @param {Folder} [parent] @returns {Folder} */
export const folder = (keys, prefix, parent) => ({ keys, prefix, parent, trail: [], opened: 0, children: [] });

/** The text with which the folder's keys start: `[:users ` for `[:users]`. @param {Folder} folder */
export const stem = ({ keys, prefix }) => keys === 'raw' ? prefix : prefix.replace(/"$/, '').replace(/]$/, ' ');

/** @param {Folder[]} folders @returns {Folder[]} */
const allOpen = folders => folders.flatMap(one => one.opened ? [one, ...allOpen(one.children)] : []);

/** @param {Folder} target */
export function close(target) {
  target.children.forEach(close);
  Object.assign(target, { opened: 0, trail: [], children: target.fixed ? target.children : [], page: undefined });
}

/**
 * Opens `target`, and closes the oldest other branch if too many are open.
 * @param {Folder[]} roots @param {Folder} target
 */
export function open(roots, target) {
  target.opened = performance.now();
  const opened = allOpen(roots);
  const [oldest] = opened.filter(one => one !== target && one.parent && !allOpen(one.children).length)
    .sort((a, b) => a.opened - b.opened);
  if (opened.length > openMax && oldest) close(oldest);
}

/** @param {Folder} target @param {AbortSignal} signal */
async function loadOne(target, signal) {
  const { keys, prefix, trail, children } = target;
  try {
    const page = await loadPage(trail, paging => list(keys, { ...paging, prefix, delimiter: '/' }, signal),
      found => [...found.keys, ...found.prefixes]);
    signal.throwIfAborted();
    target.page = page;
    target.error = undefined;
    target.children = page.items.flatMap(found => found.prefix ?? [])
      .map(name => children.find(child => child.prefix === name) ?? folder(keys, name, target));
  } catch (thrown) {
    signal.throwIfAborted();
    target.error = failure(thrown);
  }
}

/**
 * Reloads the open folders one by one, and opens those on the way to `reveal`.
 * @param {Folder[]} folders @param {Address | undefined} reveal @param {AbortSignal} signal
 */
export async function load(folders, reveal, signal, depth = 1) {
  for (const one of folders) {
    if (depth < openMax && reveal?.keys === one.keys && reveal.key.startsWith(stem(one))) one.opened ||= 1;
    if (!one.opened) continue;
    if (!one.fixed) await loadOne(one, signal);
    await load(one.children, reveal, signal, depth + 1);
  }
}
