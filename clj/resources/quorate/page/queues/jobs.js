// Lists and finds a queue's jobs, and deletes or runs them.

import { failure, get, post, request } from '../core/api.js';
import { h } from '../core/dom.js';
import { count, duration, plural, time, visible } from '../core/format.js';
import { button, guardedButton, perform, toolbar } from '../ui/actions.js';
import { paged, searchForm } from '../ui/paging.js';
import { selection } from '../ui/selection.js';
import { badge, card, code, detail, row, select, since, table } from '../ui/widgets.js';
import { preview } from '../values/display.js';
import { errorCell, keyCell } from './cells.js';
import { conflict, idOf, ifMissing, mayChange, needChange, rowId, withRights } from './target.js';

const states = { ready: 'Ready', delayed: 'Delayed', blocked: 'Blocked', held: 'In progress' };
const crash = 'Its worker disappeared, or its lease expired.';

/** @param {Job} job */
const label = job => visible(idOf(job));

/** @param {Target} target @param {Job} job */
const cancel = ({ path, keys }, { id, ref }) =>
  request('POST', `${path}/cancel`, { keys, id, ref }).catch(ifMissing('The job is no longer in the queue.'));

/** @param {Target} target @param {Job} job */
async function runNow({ path, keys }, { id, ref, state }) {
  if (state !== 'delayed') throw conflict('The job is not delayed.');
  await request('POST', `${path}/reschedule`, { keys, id, ref, delay: 0 })
    .catch(ifMissing('The job is in progress or no longer in the queue.'));
}

/** A search tries each reading of its text, and some are invalid. @template T @param {T} nothing */
const orElse = nothing => (/** @type {unknown} */ thrown) => {
  if ([400, 404].includes(failure(thrown).status ?? 0)) return nothing;
  throw thrown;
};

/**
 * The jobs whose ID is `text`. A generated one may lack its `#`.
 * @param {Target} target @param {string} text @param {AbortSignal} signal
 */
async function withId({ path, keys }, text, signal) {
  const ref = /^(?:#|(?=\d+$))(.+)$/.exec(text)?.[1];
  const found = await Promise.all([{ id: text }, ...ref ? [{ ref }] : []]
    .map(query => get([path, '/job'], { keys, ...query }, signal).catch(orElse(undefined))));
  return found.filter(job => job !== undefined);
}

/**
 * A page of the jobs whose ID is `text`, then of those with that string as their key, then of those with that EDN.
 * @param {Target} target @param {string} text @param {Query} paging @param {AbortSignal} signal
 */
async function find(target, text, { limit, cursor: position }, signal) {
  const [by, cursor] = position ? JSON.parse(String(position)) : ['key'];
  const keyed = get([target.path, '/jobs'], { keys: target.keys, limit, cursor, [by]: text }, signal);
  const [named, page] = await Promise.all([position ? [] : withId(target, text, signal),
    by === 'key' ? keyed : keyed.catch(orElse(undefined))]);
  const next = page?.next ? [by, page.next] : by === 'key' && ['key_edn'];
  return {
    jobs: [...named.filter(job => (job.key ?? job.key_edn) !== text), ...page?.jobs ?? []],
    next: next ? JSON.stringify(next) : undefined,
  };
}

/** @param {Job} job */
function stateCell({ state, error, at, due_in_ms, holder, held_since, successor }) {
  return [
    state === 'delayed' && error !== undefined ? badge('Retrying', 'warn')
      : badge(states[state], state === 'held' ? 'good' : state === 'blocked' ? 'warn' : 'plain'),
    state === 'blocked' && detail('by an earlier job with its key'),
    holder && detail('by ', h('bdi', {}, visible(holder))),
    held_since && detail('since ', since(held_since)),
    state !== 'held' && (at ? detail(`due ${time(at)}`) : !!due_in_ms && detail(`due in ${duration(due_in_ms)}`)),
    successor && detail('has a successor'),
  ];
}

/** @param {AbortSignal} signal @param {Target} target */
export function jobs(signal, target) {
  const { path, keys, name } = target;
  const filter = select('state', [['', 'All states'], ...Object.entries(states)]);
  const search = searchForm('Find by ID or key', () => listing.restart());
  const selected = selection('job', rowId, label, () => listing.redraw());
  const listing = paged(signal, (paging, attempt) => withRights(target, attempt, () => search.text()
    ? find(target, search.text(), paging, attempt)
    : get([path, '/jobs'], { ...paging, keys, state: filter.value }, attempt)),
  page => page.jobs.filter(job => !search.text() || !filter.value || job.state === filter.value), render);
  filter.ariaLabel = 'State';
  filter.onchange = listing.restart;

  /** @param {Job} job */
  function actions(job) {
    const options = { blocked: needChange(target), subject: `job ${label(job)}` };
    const run = () => perform(() => runNow(target, job).then(() => `Job ${label(job)} is due now.`));
    const consequence = 'It will not be retried. A worker that already has it is not interrupted.';
    return row(job.state === 'delayed' && mayChange(target) && button('Run now', run, options),
      guardedButton('Delete', [`Delete job ${label(job)}?`, consequence], async () => {
        await cancel(target, job);
        selected.drop(job);
        return 'Deleted the job.';
      }, options));
  }

  /** @param {Job[]} found */
  function render(found) {
    const blocked = needChange(target);
    const consequence = 'They will not be retried. Workers that already have them are not interrupted.';
    const noMatch = `No ${filter.value && 'such '}job has exactly this ID or key. Dead letters are not searched.`;
    return [
      h('div', { class: 'split tools', 'data-id': 'tools' },
        mayChange(target) && selected.bar(found, [
          { label: 'Run now', done: 'Ended the delay of', apply: job => runNow(target, job) },
          { label: 'Delete', done: 'Deleted', consequence, apply: job => cancel(target, job) },
        ], blocked),
        found.length > 0 && toolbar(guardedButton('Purge queue', [`Purge ${visible(name)}?`,
          'All ready, delayed and blocked jobs will be deleted for good, not only those shown.'],
        async () => {
          const { purged } = await post(`${path}/purge`, { keys });
          selected.clear();
          return `Purged ${plural(purged, 'job')}.`;
        }, { blocked }))),
      table(found, rowId, search.text() ? noMatch : 'No jobs.', [
        ['Job', job => mayChange(target) ? selected.box(job, code(idOf(job))) : code(idOf(job))],
        ['State', stateCell, 'medium'],
        ['Key', keyCell, 'narrow'],
        ['Payload', job => preview(job, `Job ${label(job)}`), 'wide'],
        ['Last error', job => errorCell(label(job), job.error ?? (job.crashed ? crash : ''), job.failed_at), 'wide'],
        ['Attempts', job => count(job.attempts), 'number'],
        ['Actions', actions, 'actions'],
      ]),
    ];
  }

  return card('Jobs', listing.node, row(search.node, filter));
}
