// What a search means among typed keys, whose text the user may not have finished.

import { failure } from '../core/api.js';
import { tokens } from '../values/pretty.js';
import { list } from './store.js';

/**
 * A listing's `prefix`, and the parts of its last element that may go on. Keywords with a namespace are stored apart
 * from those without, so `:app` may take two listings.
 * @param {string} text @returns {{ prefix: string, incomplete: Part[] }}
 */
export function typedSearch(text) {
  if (!/^$|^[[:#"]/.test(text)) return { prefix: JSON.stringify(text), incomplete: [] };
  const found = tokens(text, 'edn').map(([token]) => token);
  const inString = found.includes('"');
  const closed = inString ? `${text.replace(/(?<!\\)((?:\\\\)*)\\$/, '$1')}"` : text;
  const depth = tokens(closed, 'edn').reduce((sum, [token]) => sum + Number(token === '[') - Number(token === ']'), 0);
  const end = ']'.repeat(Math.max(0, depth));
  const last = found.at(-1) ?? '';
  if (inString) return { prefix: closed + end, incomplete: depth ? ['text'] : [] };
  if (!/^:./.test(last) || !text.endsWith(last)) return { prefix: text + end, incomplete: [] };
  if (last.endsWith('/')) return { prefix: text.slice(0, -1) + end, incomplete: ['namespace'] };
  return { prefix: text + end, incomplete: last.includes('/') ? ['text'] : ['text', 'namespace'] };
}

/**
 * A response with the next keys and folders in `folder`. Its cursor runs through all the incomplete parts.
 * @param {Folder} folder @param {Query} paging @param {AbortSignal} signal @returns {Promise<KeyPage>}
 */
export async function listFolder(folder, paging, signal) {
  const { keys, prefix, incomplete: parts = [] } = folder;
  const query = { ...paging, prefix, delimiter: '/' };
  if (!parts.length) return list(keys, query, signal);
  const [index, cursor] = paging.cursor ? JSON.parse(String(paging.cursor)) : [0];
  try {
    const page = await list(keys, { ...query, cursor, incomplete: parts[index] }, signal);
    const next = page.next ? [index, page.next] : index + 1 < parts.length && [index + 1];
    return { ...page, next: next ? JSON.stringify(next) : undefined };
  } catch (thrown) {
    if (failure(thrown).status !== 403 || paging.cursor) throw thrown;
    // A token may cover this very name, but not those that continue it.
    folder.incomplete = [];
    return list(keys, query, signal);
  }
}
