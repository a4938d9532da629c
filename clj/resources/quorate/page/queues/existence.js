// Shows a queue or log only if it exists. The API reads any name as an empty one, and a change would create it.

import { get } from '../core/api.js';
import { h } from '../core/dom.js';
import { allNames } from '../core/names.js';
import { live } from '../ui/live.js';
import { code, empty } from '../ui/widgets.js';
import { nameLink, withoutLetters } from './summary.js';

const similarMax = 5;

/** Such as `:mail` for `mail`. @param {'queue' | 'log'} kind @param {Target} target @param {AbortSignal} signal */
async function similarNames(kind, { name }, signal) {
  const query = { contains: name.replace(/^[:"]|"$/g, ''), details: true, limit: similarMax, keys: allNames() };
  const found = kind === 'queue' ? withoutLetters((await get('_queues', query, signal)).details)
    : (await get('_logs', query, signal)).details;
  return found.map(one => one.name);
}

/** @param {'queue' | 'log'} kind @param {Target} target @param {string[]} similar */
const missing = (kind, { name }, similar) => h('div', { class: 'card', 'data-id': 'missing' },
  empty(`There is no such ${kind}: `, code(name), '.', similar.length > 0
    && [' Did you mean ', similar.map((one, index) => [index > 0 && ' or ', nameLink(kind, one)]), '?']));

/**
 * The target's live statistics, and below them `cards`.
 * @param {AbortSignal} signal @param {'queue' | 'log'} kind @param {Target} target @param {Node[]} cards
 * @param {(stats: Queue & Log) => Content} render @param {(stats: Queue & Log) => void} [record]
 */
export function ifExists(signal, kind, target, cards, render, record) {
  const rest = h('div', {}, cards);
  const summary = live(signal, async attempt => {
    const stats = await get([target.path, '/stats'], { keys: target.keys }, attempt);
    target.rights = stats;
    rest.hidden = !!stats.missing;
    record?.(stats);
    return { stats, similar: stats.missing && await similarNames(kind, target, attempt) };
  }, ({ stats, similar }) => similar ? missing(kind, target, similar) : render(stats));
  return [summary.node, rest];
}
