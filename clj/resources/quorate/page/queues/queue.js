// One queue: its figures, and the cards below them.

import { get, request } from '../core/api.js';
import { h } from '../core/dom.js';
import { atLeast, count, duration, plural, size, visible } from '../core/format.js';
import { button, perform } from '../ui/actions.js';
import { badge, muted, row, tiles } from '../ui/widgets.js';
import { deadLetters } from './dead-letters.js';
import { ifExists } from './existence.js';
import { jobs } from './jobs.js';
import { schedules } from './schedules.js';
import { attentionBadges, sharedIn } from './summary.js';
import { conflict, mayChange, needChange } from './target.js';
import { throughput } from './throughput.js';

/** @param {Queue} queue */
const backlog = queue => [
  `${atLeast(queue.ready, queue)} ready`, queue.retrying && `${atLeast(queue.retrying, queue)} retrying`,
  queue.delayed > queue.retrying && `${atLeast(queue.delayed - queue.retrying, queue)} delayed`,
  queue.blocked && `${atLeast(queue.blocked, queue)} blocked`,
  queue.successors && plural(queue.successors, 'successor'),
].flatMap(part => part ? part.replace(' ', '\u00a0') : []).join(', ');

/** @param {Queue} queue */
function waitingFor({ ready, paused, held, concurrency = Infinity }) {
  if (!ready) return 'No job is ready';
  if (paused) return 'The queue is paused';
  return held >= concurrency ? 'At the concurrency limit' : 'Waiting for a worker';
}

/** @param {Queue} queue */
const figures = queue => tiles([
  ['Depth', count(queue.count), backlog(queue)],
  ['Oldest job', duration(queue.oldest_age_ms), waitingFor(queue)],
  ['In progress', atLeast(queue.held, queue), queue.oldest_held_age_ms === undefined ? 'Including HTTP workers'
    : `Longest run: ${duration(queue.oldest_held_age_ms).replaceAll(' ', '\u00a0')}`],
  ['Workers', count(queue.workers),
    queue.processes.map(({ server, threads }) => `${threads} on ${server}`).join(', ') || 'No JVM workers'],
  ['Completed', count(queue.completed), 'Jobs'],
  ['Failed', count(queue.failed), 'Attempts'],
  ['Dead letters', count(queue.dead), sharedIn(queue), queue.dead ? 'bad' : undefined],
]);

/** @param {Target} target @param {boolean} [paused] */
function pauseButton(target, paused) {
  const [label, verb, done] = paused ? ['Resume', 'resume', 'Resumed'] : ['Pause', 'pause', 'Paused'];
  const { path, keys, name } = target;
  async function change() {
    // It may have been deleted since the last refresh.
    if ((await get([path, '/stats'], { keys })).missing) throw conflict('There is no such queue.');
    await request('POST', `${path}/${verb}`, { keys });
    return `${done} ${visible(name)}.`;
  }
  const toggle = button(label, () => perform(change),
    { blocked: needChange(target), style: paused ? 'primary' : 'normal', subject: 'queue' });
  toggle.dataset.id = 'pause'; // one element for both labels, so that it keeps the focus
  return toggle;
}

/** @param {Target} target @param {Queue} queue */
function status(target, queue) {
  const { paused, concurrency, bytes } = queue;
  const warnings = attentionBadges(queue, ['dead_letters']);
  return h('div', { class: 'split title' },
    row(warnings.length ? warnings : badge('Active', 'good'), muted([
      paused && 'No job starts until the queue is resumed',
      concurrency ? `Concurrency limit: ${count(concurrency)}` : 'No concurrency limit',
      `Size: ${size(bytes)}`,
    ].filter(Boolean).join(' · '))),
    mayChange(target) && pauseButton(target, paused));
}

/** @param {AbortSignal} signal @param {Target} target */
export function queueDetails(signal, target) {
  const plot = throughput(signal);
  const cards = [plot.node, deadLetters(signal, target), jobs(signal, target), schedules(signal, target)];
  return ifExists(signal, 'queue', target, cards, queue => [status(target, queue), figures(queue)], plot.record);
}
