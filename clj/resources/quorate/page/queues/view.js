// Lists queues and logs, or shows the one that the URL names.

import { get } from '../core/api.js';
import { h } from '../core/dom.js';
import { atLeast, count, duration, size } from '../core/format.js';
import { allNames } from '../core/names.js';
import { href } from '../core/route.js';
import { catalog } from '../ui/paging.js';
import { code, row, table } from '../ui/widgets.js';
import { logDetails } from './log.js';
import { queueDetails } from './queue.js';
import { attentionBadges, deadCell, nameLink, noneListed, withoutLetters } from './summary.js';

/** @param {Queue[]} queues @param {string} noMatch */
const queueTable = (queues, noMatch) => table(queues, q => q.name, noMatch || noneListed('queue', 'job'), [
  ['Queue', q => row(nameLink('queue', q.name), attentionBadges(q, ['dead_letters']))],
  ['Depth', q => count(q.count), 'number'],
  ['Ready', q => atLeast(q.ready, q), 'number'],
  ['Retrying', q => atLeast(q.retrying, q), 'number'],
  ['Delayed', q => atLeast(q.delayed - q.retrying, q), 'number'],
  ['Blocked', q => atLeast(q.blocked ?? 0, q), 'number'],
  ['In progress', q => atLeast(q.held, q), 'number'],
  ['Oldest job', q => duration(q.oldest_age_ms), 'number'],
  ['Workers', q => count(q.workers), 'number'],
  ['Dead letters', deadCell, 'number'],
  ['Completed', q => count(q.completed), 'number'],
  ['Failed', q => count(q.failed), 'number'],
]);

/** @param {Log[]} logs @param {string} noMatch */
const logTable = (logs, noMatch) => table(logs, log => log.name, noMatch || noneListed('log', 'entry'), [
  ['Log', log => nameLink('log', log.name)],
  ['Entries', log => count(log.count), 'number'],
  ['Size', log => size(log.bytes), 'number'],
  ['Readers', log => count(log.readers), 'number'],
  ['Reader lag', log => atLeast(log.lag, log), 'number'],
]);

/** @param {AbortSignal} signal @param {URLSearchParams} parameters @returns {View} */
export function queuesView(signal, parameters) {
  const queue = parameters.get('queue');
  const name = queue || parameters.get('log');
  if (name) {
    const keys = parameters.get('keys') ?? undefined;
    const target = { name, keys, path: `${queue ? '_queues' : '_logs'}/${encodeURIComponent(name)}` };
    const title = h('h1', {}, h('a', { href: href('queues') }, queue ? 'Queues' : 'Logs'), ' / ', code(name));
    return { nodes: [title, ...(queue ? queueDetails : logDetails)(signal, target)] };
  }
  const keys = allNames();
  return {
    nodes: [
      h('h1', {}, 'Queues and logs'),
      catalog(signal, 'Queues', (query, attempt) => get('_queues', { ...query, keys }, attempt)
        .then(page => ({ ...page, details: withoutLetters(page.details) })), queueTable),
      catalog(signal, 'Logs', (query, attempt) => get('_logs', { ...query, keys }, attempt), logTable),
    ],
  };
}
