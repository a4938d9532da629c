// The partitions and their placement.

import { h } from '../core/dom.js';
import { count, none, size } from '../core/format.js';
import { isStalled } from '../core/health.js';
import { needAdmin, needQuorum } from '../core/state.js';
import { button, guardedButton, perform } from '../ui/actions.js';
import { dialog } from '../ui/dialog.js';
import { badge, card, field, input, muted, notice, row, table } from '../ui/widgets.js';
import { change } from './changes.js';
import { splitButton, splitKey, splitProgress } from './splits.js';

/** @param {unknown} key @param {string} open */
const bound = (key, open) => key === null || key === undefined ? muted(open) : splitKey(key);

/** @param {Partition} partition */
async function move({ partition, servers }) {
  const wanted = input('to', { value: servers.join(', '), required: true });
  const content = [h('p', {}, 'The partition stays on these servers until you unpin it.'),
    field('Servers, leader first', wanted)];
  if (!await dialog(`Move partition ${partition}`, content, { accept: 'Move' })) return;
  const to = wanted.value.split(',').map(name => name.trim()).join(',');
  await perform(() => change('POST', `_partitions/${partition}/move`, { to }, `Moved partition ${partition}.`));
}

/** @param {Partition} one */
function actions(one) {
  const blocked = needAdmin() || needQuorum();
  const subject = `partition ${one.partition}`;
  return row(
    button('Move', () => move(one), { blocked: blocked || (!one.leader && 'This partition has no leader.'), subject }),
    guardedButton('Unpin', [`Unpin ${subject}?`, 'The cluster may then move it to other servers.'],
      () => change('POST', `_partitions/${one.partition}/unpin`, {}, `Unpinned ${subject}.`),
      { blocked: blocked || (!one.pinned && 'This partition is not pinned.'), subject, style: 'normal' }));
}

/** @param {Cluster} cluster */
export const partitions = cluster => !cluster.operations_only && card('Partitions', [
  cluster.split && splitProgress(cluster.split),
  cluster.unsplittable?.map(({ partition, reason }) =>
    h('div', {}, notice(`${partition ? `Partition ${partition}` : 'The store'} is too large. ${reason}`, 'warn'))),
  table(cluster.partitions ?? [], p => p.partition, 'No partitions yet.', [
    ['Partition', p => p.partition],
    ['From', p => bound(p.from, 'the start')],
    ['Before', p => bound(p.to, 'the end')],
    ['Leader', p => p.leader ?? badge('none', 'bad')],
    ['Servers', p => row(p.servers.join(', '), p.pinned && badge('pinned'),
      cluster.members.filter(({ name, status }) => p.servers.includes(name) && isStalled(status, p.partition))
        .map(({ name }) => badge(`${name} stalled`, 'bad')),
      p.joining.map(name => badge(`${name} joining`, 'warn')),
      p.leaving.map(name => badge(`${name} leaving`, 'warn')))],
    ['Keys', p => p.leader ? count(p.keys) : none, 'number'],
    ['Size', p => p.leader ? size(p.bytes) : none, 'number'],
    ['Actions', actions, 'actions'],
  ])], splitButton(cluster));
