// One queue: its figures, jobs and schedules.

import { get, post, request } from '../core/api.js';
import { atLeast, count, duration, none, plural, size, time, visible } from '../core/format.js';
import { guardedButton, toolbar } from '../ui/actions.js';
import { live } from '../ui/live.js';
import { paged } from '../ui/paging.js';
import { badge, card, code, select, table, tiles } from '../ui/widgets.js';
import { preview } from '../values/display.js';
import { deadLetters } from './dead-letters.js';
import { idOf, needChange, rowId, withRights } from './target.js';

const states = { ready: 'Ready', delayed: 'Delayed', held: 'In progress' };

/** @param {Queue} queue */
const figures = queue => tiles([
  ['Depth', count(queue.count), `${atLeast(queue.ready, queue)} ready, ${atLeast(queue.delayed, queue)} delayed`],
  ['Oldest job', duration(queue.oldest_age_ms), queue.ready ? 'Waiting for a worker' : 'No job is ready'],
  ['In progress', atLeast(queue.held, queue), 'Including HTTP workers'],
  ['Workers', count(queue.workers),
    queue.processes.map(({ server, threads }) => `${threads} on ${server}`).join(', ') || 'No JVM workers'],
  ['Size', size(queue.bytes)],
  ['Dead letters', count(queue.dead), '', queue.dead ? 'bad' : undefined],
]);

/** @param {Target} target @param {Job[]} jobs */
function jobTable(target, jobs) {
  const { path, keys, name } = target;
  const blocked = needChange(target);
  const remove = (/** @type {Job} */ job) => guardedButton('Delete',
    [`Delete job ${visible(idOf(job))}?`, 'It will not be retried. A worker that already has it is not interrupted.'],
    () => request('POST', `${path}/cancel`, { keys, id: job.id, ref: job.ref }).then(() => 'Deleted the job.'),
    { blocked, subject: `job ${idOf(job)}` });
  return [
    jobs.length > 0 && toolbar(guardedButton('Purge queue',
      [`Purge ${visible(name)}?`, 'All ready and delayed jobs will be deleted for good, not only those shown.'],
      async () => `Purged ${plural((await post(`${path}/purge`, { keys })).purged, 'job')}.`, { blocked })),
    table(jobs, rowId, 'No jobs.', [
      ['Job', job => code(idOf(job))],
      ['State', job => badge(states[job.state], job.state === 'held' ? 'good' : 'plain')],
      ['Payload', job => preview(job, `Job ${visible(idOf(job))}`), 'wide'],
      ['Due', job => job.at ? time(job.at) : job.due_in_ms ? `in ${duration(job.due_in_ms)}` : none],
      ['Attempts', job => count(job.attempts), 'number'],
      ['Actions', remove, 'actions'],
    ]),
  ];
}

/** @param {Schedule[]} schedules */
const scheduleTable = schedules => table(schedules, rowId, 'No recurring jobs.', [
  ['Schedule', one => code(one.id ?? one.ref ?? '')],
  ['Repeats', one => one.cron ? [code(one.cron), ` ${one.zone}`] : `every ${duration(one.every_ms)}`],
  ['Next', one => one.next ? time(one.next) : none],
  ['Payload', one => preview(one, 'Recurring job'), 'wide'],
]);

/** @param {AbortSignal} signal @param {Target} target */
export function queueDetails(signal, target) {
  const { path, keys } = target;
  const filter = select('state', [['', 'All states'], ...Object.entries(states)]);
  const jobs = paged(signal, (paging, attempt) =>
    withRights(target, attempt, () => get([path, '/jobs'], { ...paging, keys, state: filter.value }, attempt)),
  page => page.jobs, found => jobTable(target, found));
  filter.ariaLabel = 'State';
  filter.onchange = jobs.restart;
  return [
    live(signal, attempt => get([path, '/stats'], { keys }, attempt), figures).node,
    deadLetters(signal, target),
    card('Jobs', jobs.node, filter),
    card('Schedules', paged(signal, (paging, attempt) => get([path, '/schedules'], { ...paging, keys }, attempt),
      page => page.schedules, scheduleTable).node),
  ];
}
