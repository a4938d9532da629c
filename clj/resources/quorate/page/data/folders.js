// The state of the key tree: which folders are open, and one page of each.

import { failure, isDenied } from '../core/api.js';
import { isGap, loadPage } from '../ui/paging.js';
import { listFolder } from './search.js';
import { fitsUrl, list } from './store.js';

/** Each open folder costs a request per refresh. */
const openMax = 8;

/** @param {Space} keys @param {string} prefix @param {Folder} [parent] @returns {Folder} */
export const folder = (keys, prefix, parent) => ({ keys, prefix, parent, trail: [], opened: 0, children: [] });

/** The text with which the folder's keys start: `[:users ` for `[:users]`. @param {Folder} folder */
export function stem({ keys, prefix, incomplete }) {
  if (keys === 'raw') return prefix;
  return incomplete?.length ? prefix.replace(/"?]?$/, '') : prefix.replace(/"$/, '').replace(/]$/, ' ');
}

/** @param {Folder} one @param {Address} address */
const covers = (one, { keys, key }) => keys === one.keys && key.startsWith(stem(one));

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
  const { keys, children } = target;
  const pageAt = (/** @type {string[]} */ trail) =>
    loadPage(trail, paging => listFolder(target, paging, signal), found => [...found.keys, ...found.prefixes]);
  try {
    let page = await pageAt(target.trail);
    // The last page's keys are gone.
    while (isGap(page) && !page.next) page = await pageAt(page.trail.slice(0, -1));
    signal.throwIfAborted();
    target.trail = page.trail;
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
    if (depth < openMax && reveal && covers(one, reveal)) one.opened ||= 1;
    if (!one.opened) continue;
    if (!one.fixed && !(one.error && isDenied(one.error))) await loadOne(one, signal);
    await load(one.children, reveal, signal, depth + 1);
  }
}

/**
 * The open folder that has the key at `address`, or a folder of it, on another page than the one that it shows.
 * @param {Folder[]} folders @param {Address} address @param {AbortSignal} signal @returns {Promise<Folder | undefined>}
 */
export async function hiding(folders, address, signal) {
  const one = folders.find(each => covers(each, address));
  if (!one?.opened) return undefined;
  if (one.children.some(child => covers(child, address))) return hiding(one.children, address, signal);
  const { items = [], trail = [], next } = one.page ?? {};
  const isIt = (/** @type {Listed} */ { key }) => key === address.key;
  if (!(next || trail.length) || items.some(isIt) || !fitsUrl(address.key)) return undefined;
  return (await list(address.keys, { prefix: address.key, limit: 1 }, signal)).keys.some(isIt) ? one : undefined;
}
