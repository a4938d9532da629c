// Starting a split, and its progress.

import { get, request } from '../core/api.js';
import { h } from '../core/dom.js';
import { size } from '../core/format.js';
import { needAdmin, needQuorum } from '../core/state.js';
import { button, guardedButton, perform } from '../ui/actions.js';
import { dialog } from '../ui/dialog.js';
import { badge, code, field, input, muted, notice, row, select } from '../ui/widgets.js';

const path = '_partitions/split';

/** @param {unknown} key */
export const splitKey = key => code(typeof key === 'string' ? key : JSON.stringify(key));

async function split() {
  const key = input('at', { required: true });
  const kind = select('edn', [['false', 'Raw key (HTTP)'], ['true', 'Typed key, as EDN (Clojure and Java)']]);
  const query = () => ({ at: key.value, edn: kind.value });
  /** @type {string[]} */
  let differences = [];
  const submit = async () => { ({ differences } = await get(path, query())); };
  const content = [h('p', {}, 'The keys from here to the next split key move to a new partition. They stay available.'),
    field('Split key', key), field('Kind', kind)];
  if (!await dialog('Split the store', content, { accept: 'Split', submit })) return;
  const force = differences.length > 0;
  if (force && !await dialog('What will differ', h('ul', {}, differences.map(one => h('li', {}, one))),
    { accept: 'Split anyway', style: 'danger' })) return;
  await perform(async () => (await request('POST', path, { ...query(), force })).status === 202
    ? 'The split has started.' : 'The split is complete.');
}

async function cancel() {
  const { cancelled } = await (await request('DELETE', path)).json();
  return cancelled ? 'The split is cancelled.' : 'The split had already ended.';
}

/** @param {Cluster} cluster */
export const splitButton = cluster =>
  button('Split', split, { blocked: needAdmin() || needQuorum() || (!!cluster.split && 'A split is in progress.') });

/** @param {Split} split */
export const splitProgress = ({ partition, key, phase, copied_bytes, total_bytes, problem }) => h('div', {},
  row(partition ? `Splitting partition ${partition} at` : 'Splitting the store at', splitKey(key), badge(phase, 'warn'),
    h('progress', { value: copied_bytes, max: Math.max(total_bytes, 1), 'aria-label': 'Copied' }),
    muted(`${size(copied_bytes)} of about ${size(total_bytes)}`),
    guardedButton('Cancel split', ['Cancel the split?', 'The keys stay where they are, and the copy is deleted.'],
      cancel, { blocked: needAdmin() || (!['starting', 'copying'].includes(phase) && 'It is too late to cancel.') })),
  problem && notice(problem, 'warn'));
