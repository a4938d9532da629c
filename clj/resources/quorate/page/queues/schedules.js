// Lists a queue's recurring jobs, and runs them ahead of time.

import { get, request } from '../core/api.js';
import { duration, none, time, timeIn, visible } from '../core/format.js';
import { button, perform } from '../ui/actions.js';
import { paged } from '../ui/paging.js';
import { card, code, detail, table } from '../ui/widgets.js';
import { preview } from '../values/display.js';
import { mayChange, needChange, rowId, withRights } from './target.js';

/** @param {Schedule} schedule */
const nameOf = ({ id, ref }) => id ?? ref ?? '';

/** @param {Target} target @param {Schedule} schedule */
function runButton(target, schedule) {
  const subject = `schedule ${visible(nameOf(schedule))}`;
  // As EDN, because a browser would resolve the ID `..`.
  const path = `${target.path}/schedules/${encodeURIComponent(schedule.ref ?? JSON.stringify(schedule.id))}/run`;
  const run = () => request('POST', path, { keys: target.keys, edn: true }).then(() => `Enqueued a job of ${subject}.`);
  return button('Run now', () => perform(run), { blocked: needChange(target), subject });
}

/** @param {Schedule} schedule */
function nextRun({ next, zone }) {
  if (!next) return none;
  const there = zone && timeIn(next, zone);
  return [time(next), there && !there.endsWith(time(next)) && detail(there)];
}

/** @param {Target} target @param {Schedule[]} found */
const render = (target, found) => table(found, rowId, 'No recurring jobs.', [
  ['Schedule', one => code(nameOf(one))],
  ['Repeats', one => [
    one.cron ? [code(one.cron), ` ${one.zone}`] : `every ${duration(one.every_ms)}`,
    one.skip_if_unfinished && detail('skips ticks while its job is unfinished'),
  ], 'medium'],
  ['Next', nextRun, 'medium'],
  ['Payload', one => preview(one, 'Recurring job'), 'wide'],
  mayChange(target) && ['Actions', one => runButton(target, one), 'actions'],
]);

/** @param {AbortSignal} signal @param {Target} target */
export const schedules = (signal, target) => card('Schedules', paged(signal,
  (paging, attempt) =>
    withRights(target, attempt, () => get([target.path, '/schedules'], { ...paging, keys: target.keys }, attempt)),
  page => page.schedules, found => render(target, found)).node);
