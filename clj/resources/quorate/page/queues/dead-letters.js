// Inspects, retries and purges a queue's dead letters.

import { get, post, request } from '../core/api.js';
import { count, none, plural, shorten, visible } from '../core/format.js';
import { button, guardedButton, perform, toolbar } from '../ui/actions.js';
import { paged } from '../ui/paging.js';
import { card, code, row, table } from '../ui/widgets.js';
import { preview } from '../values/display.js';
import { idOf, needChange, rowId, withRights } from './target.js';

/** @param {Letter} letter */
const label = letter => visible(idOf(letter.job ?? letter));

/** Retries one letter, or all without a `ref`. @param {Target} target @param {string} [ref] */
async function retry({ path, keys }, ref) {
  const { retried } = await post(`${path}/dead/retry`, { keys, ref });
  if (retried) return `Requeued ${plural(retried, 'job')}.`;
  throw new Error("Nothing was requeued. A letter stays if it is held, is another queue's, or its job's id is in use.");
}

/** @param {Target} target @param {Letter} letter */
function actions(target, letter) {
  const { id, ref, job, state } = letter;
  const blocked = needChange(target);
  const stuck = (!(job && ref) && 'This is not a failed job.') || (state === 'held' && 'A worker holds this letter.');
  const subject = `letter ${label(letter)}`;
  return row(
    button('Retry', () => perform(() => retry(target, ref)), { blocked: blocked || stuck, subject }),
    guardedButton('Delete', [`Delete dead ${subject}?`, 'The job will be lost for good.'], async () => {
      await request('POST', `${target.path}/dead/cancel`, { keys: target.keys, id, ref });
      return 'Deleted the dead letter.';
    }, { blocked, subject }));
}

/** @param {Target} target @param {Letter[]} letters */
function render(target, letters) {
  const { path, keys } = target;
  const all = `all dead letters of ${visible(target.name)}`;
  const blocked = needChange(target);
  return [
    letters.length > 0 && toolbar(
      guardedButton('Retry all', [`Retry ${all}?`, 'Their jobs will run again, with fresh attempts.'],
        () => retry(target), { blocked, style: 'normal' }),
      guardedButton('Purge all', [`Purge ${all}?`, 'Their jobs will be lost for good.'],
        async () => `Purged ${plural((await post(`${path}/dead/purge`, { keys })).purged, 'dead letter')}.`,
        { blocked })),
    table(letters, rowId, 'No dead letters.', [
      ['Job', letter => code(label(letter))],
      ['Reason', letter => shorten(letter.reason ?? none, 160), 'wide'],
      ['Payload', letter => preview(letter.job ?? letter,
        `Job ${label(letter)} of ${visible(letter.queue ?? target.name)}`, letter.reason), 'wide'],
      ['Attempts', letter => count(letter.job?.attempts), 'number'],
      ['Actions', letter => actions(target, letter), 'actions'],
    ]),
  ];
}

/** @param {AbortSignal} signal @param {Target} target */
export const deadLetters = (signal, target) => card('Dead letters', paged(signal,
  (paging, attempt) =>
    withRights(target, attempt, () => get([target.path, '/dead'], { ...paging, keys: target.keys }, attempt)),
  page => page.jobs, letters => render(target, letters)).node);
