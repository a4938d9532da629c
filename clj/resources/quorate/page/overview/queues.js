// The jobs of all queues, and the queues that need attention.

import { get } from '../core/api.js';
import { h } from '../core/dom.js';
import { atLeast, count, duration, plural } from '../core/format.js';
import { allNames } from '../core/names.js';
import { href } from '../core/route.js';
import {
  attentionBadges, byUrgency, deadCell, nameLink, noneListed, splitLetters, toneOf, withoutLetters,
} from '../queues/summary.js';
import { live } from '../ui/live.js';
import { card, muted, notice, row, table, tiles } from '../ui/widgets.js';

const queuesMax = 500;
const rowsMax = 10;

/** @param {Queue[]} queues */
function totals(queues) {
  const capped = queues.some(queue => queue.capped);
  const { dead, working } = splitLetters(queues);
  /** @param {(queue: Queue) => number} jobs */
  const sum = jobs => working.reduce((total, queue) => total + jobs(queue), 0);
  /** @param {string} label @param {number} n @param {Tone} [tone] if there are any @returns {Tile} */
  const tile = (label, n, tone) => [label, atLeast(n, { capped }), undefined, n ? tone : undefined];
  return tiles([
    tile('Ready', sum(q => q.ready)), tile('In progress', sum(q => q.held)),
    tile('Retrying', sum(q => q.retrying), 'warn'), tile('Delayed', sum(q => q.delayed - q.retrying)),
    tile('Dead', dead, 'bad'),
  ]);
}

/** @param {Queue[]} troubled most urgent first @param {number} all */
const attention = (troubled, all) => [
  notice(`${count(troubled.length)} of ${plural(all, 'queue')} ${troubled.length === 1 ? 'needs' : 'need'} attention.`,
    troubled.some(queue => toneOf(queue) === 'bad') ? 'bad' : 'warn'),
  table(troubled.slice(0, rowsMax), q => q.name, '', [
    ['Queue', q => nameLink('queue', q.name)],
    ['Why', q => row(attentionBadges(q)), 'wide'],
    ['Ready', q => atLeast(q.ready, q), 'number'],
    ['Retrying', q => atLeast(q.retrying, q), 'number'],
    ['Dead', deadCell, 'number'],
    ['Oldest job', q => duration(q.oldest_age_ms), 'number'],
    ['Longest run', q => duration(q.oldest_held_age_ms), 'number'],
    ['Workers', q => count(q.workers), 'number'],
  ]),
  troubled.length > rowsMax && h('p', {}, muted(`And ${count(troubled.length - rowsMax)} more.`)),
];

/** @param {Catalog<Queue>} page */
function queueSummary({ details, next }) {
  const queues = withoutLetters(details);
  const troubled = queues.filter(queue => queue.attention.length).sort(byUrgency);
  const partial = next && notice(`This covers only the first ${plural(queues.length, 'queue')}.`, 'warn');
  if (!queues.length) return partial || muted(noneListed('queue', 'job'));
  return [
    totals(queues), partial,
    troubled.length ? attention(troubled, queues.length)
      : notice(`${plural(queues.length, 'queue')}; none needs attention.`, partial ? 'plain' : 'good'),
  ];
}

/** @param {AbortSignal} signal */
export const queues = signal => card('Queues',
  live(signal, attempt => get('_queues', { details: true, limit: queuesMax, keys: allNames() }, attempt), queueSummary)
    .node,
  h('a', { href: href('queues') }, 'All queues'));
