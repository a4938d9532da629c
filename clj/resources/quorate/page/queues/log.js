// One log: its figures, readers and entries.

import { get, request } from '../core/api.js';
import { count, size, visible } from '../core/format.js';
import { guardedButton } from '../ui/actions.js';
import { paged, slice } from '../ui/paging.js';
import { card, code, table, tiles } from '../ui/widgets.js';
import { preview } from '../values/display.js';
import { ifExists } from './existence.js';
import { needChange, withRights } from './target.js';

/** @param {Reader} reader */
const nameOf = ({ name, edn }) => name ?? edn ?? '';

/** @param {Target} target @param {Reader} reader */
function deleteButton(target, reader) {
  const subject = `reader ${visible(nameOf(reader))}`;
  // As EDN, because a browser would resolve the name `..`.
  const path = `${target.path}/readers/${encodeURIComponent(reader.edn ?? JSON.stringify(reader.name))}`;
  return guardedButton('Delete', [`Delete ${subject}?`, 'It loses its position, and unread entries may be removed.'],
    () => request('DELETE', path, { keys: target.keys, edn: true }).then(() => `Deleted ${subject}.`),
    { blocked: needChange(target), subject });
}

/** @param {AbortSignal} signal @param {Target} target */
function readers(signal, target) {
  return paged(signal, async (paging, attempt) => {
    const all = await withRights(target, attempt, () => get([target.path, '/readers'], { keys: target.keys }, attempt));
    return slice(all.readers, paging);
  }, page => page.items, found => table(found, one => `${one.name} ${one.edn}`, 'No durable readers.', [
    ['Reader', one => code(nameOf(one))],
    ['Lag', one => count(one.behind), 'number'],
    ['Offset', one => one.offset, 'number'],
    ['Actions', one => deleteButton(target, one), 'actions'],
  ])).node;
}

/** @param {AbortSignal} signal @param {Target} target */
function entries(signal, { path, keys }) {
  return paged(signal, async ({ cursor, limit }, attempt) => {
    const page = await get([path, ''], { keys, limit, after: cursor }, attempt);
    // A log always has a next position, and large entries make short pages.
    const more = await get([path, ''], { keys, limit: 1, after: page.next }, attempt);
    return { ...page, next: more.entries.length ? page.next : undefined };
  }, page => page.entries, found => table(found, entry => entry.id, 'No entries.', [
    ['Position', entry => code(entry.id)],
    ['Value', entry => preview(entry, `Entry ${entry.id}`), 'wide'],
  ])).node;
}

/** @param {AbortSignal} signal @param {Target} target */
export const logDetails = (signal, target) => ifExists(signal, 'log', target,
  [card('Readers', readers(signal, target)), card('Entries', entries(signal, target))],
  log => tiles([['Retained entries', count(log.count)], ['Size', size(log.bytes)]]));
