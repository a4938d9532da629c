// Inspects, retries and purges a queue's dead letters.

import { get, post, request } from '../core/api.js';
import { h } from '../core/dom.js';
import { count, plural, visible } from '../core/format.js';
import { button, guardedButton, perform, toolbar } from '../ui/actions.js';
import { paged } from '../ui/paging.js';
import { selection } from '../ui/selection.js';
import { card, code, row, table } from '../ui/widgets.js';
import { preview } from '../values/display.js';
import { errorCell, keyCell } from './cells.js';
import { conflict, idOf, ifMissing, mayChange, needChange, rowId, withRights } from './target.js';

/** @param {Letter} letter */
const label = letter => visible(idOf(letter.job ?? letter));

/** @param {Letter} letter */
const failureOf = ({ reason, stack_trace }) => [reason, stack_trace].filter(Boolean).join('\n\n');

/** Why the letter cannot be retried, or false. @param {Letter} letter */
const stuck = ({ job, ref, state }) =>
  (!(job && ref) && 'This is not a failed job.') || (state === 'held' && 'A worker holds this letter.');

/** Retries one letter, or all. @param {Target} target @param {Letter} [letter] */
async function retry({ path, keys }, letter) {
  // Without a `ref`, the request would retry them all.
  const why = letter && stuck(letter);
  if (why) throw conflict(why);
  const { retried } = await post(`${path}/dead/retry`, { keys, ref: letter?.ref });
  if (retried) return `Requeued ${plural(retried, 'job')}.`;
  throw conflict("Not requeued. A letter may be gone, held or another queue's, or its job's ID may be in use.");
}

/** @param {Target} target @param {Letter} letter */
const cancel = ({ path, keys }, { id, ref }) =>
  request('POST', `${path}/dead/cancel`, { keys, id, ref }).catch(ifMissing('The letter is gone.'));

/** @param {AbortSignal} signal @param {Target} target */
export function deadLetters(signal, target) {
  const { path, keys } = target;
  const selected = selection('letter', rowId, label, () => listing.redraw());
  const listing = paged(signal,
    (paging, attempt) => withRights(target, attempt, () => get([path, '/dead'], { ...paging, keys }, attempt)),
    page => page.jobs, render);

  /** @param {Letter} letter */
  function actions(letter) {
    const blocked = needChange(target);
    const subject = `letter ${label(letter)}`;
    const gone = (/** @type {string} */ message) => {
      selected.drop(letter);
      return message;
    };
    return row(
      button('Retry', () => perform(() => retry(target, letter).then(gone)),
        { blocked: blocked || stuck(letter), subject }),
      guardedButton('Delete', [`Delete dead ${subject}?`, 'The job will be lost for good.'],
        () => cancel(target, letter).then(() => gone('Deleted the dead letter.')), { blocked, subject }));
  }

  /** @param {Letter[]} letters */
  function render(letters) {
    const all = `all dead letters of ${visible(target.name)}`;
    const blocked = needChange(target);
    const consequence = 'Their jobs will be lost for good.';
    return [
      h('div', { class: 'split tools', 'data-id': 'tools' },
        mayChange(target) && selected.bar(letters, [
          { label: 'Retry', done: 'Retried', apply: letter => retry(target, letter) },
          { label: 'Delete', done: 'Deleted', consequence, apply: letter => cancel(target, letter) },
        ], blocked),
        letters.length > 0 && toolbar(
          guardedButton('Retry all', [`Retry ${all}?`, 'Their jobs will run again, with fresh attempts.'],
            () => retry(target).finally(selected.clear), { blocked, style: 'normal' }),
          guardedButton('Purge all', [`Purge ${all}?`, consequence], async () => {
            const { purged } = await post(`${path}/dead/purge`, { keys });
            selected.clear();
            return `Purged ${plural(purged, 'dead letter')}.`;
          }, { blocked }))),
      table(letters, rowId, 'No dead letters.', [
        ['Job', letter => mayChange(target) ? selected.box(letter, code(label(letter))) : code(label(letter))],
        ['Reason', letter => errorCell(label(letter), failureOf(letter), letter.failed_at), 'wide'],
        ['Key', letter => keyCell({ ...letter, ...letter.job }), 'narrow'],
        ['Payload', letter => preview(letter.job ?? letter,
          `Job ${label(letter)} of ${visible(letter.queue ?? target.name)}`, letter.reason), 'wide'],
        ['Attempts', letter => count(letter.job?.attempts), 'number'],
        ['Actions', actions, 'actions'],
      ]),
    ];
  }

  return card('Dead letters', listing.node);
}
