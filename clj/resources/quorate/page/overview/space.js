// Each server's data against its quota, and the use of its disk.

import { h } from '../core/dom.js';
import { none, size } from '../core/format.js';
import { diskShareMax, isMember, quotaShareMax } from '../core/health.js';
import { badge, card, muted, row, table } from '../ui/widgets.js';

/** @param {number} used @param {number} total @param {number} shareMax from which it warns */
function usage(used, total, shareMax) {
  const tone = used >= total ? 'bad' : used > total * shareMax ? 'warn' : '';
  return h('div', { class: `usage ${tone}` }, h('progress', { value: used, max: total, 'aria-hidden': true }),
    h('span', {}, `${size(used)} of ${size(total)} `, muted(`(${Math.floor(100 * used / total)}%)`)));
}

/** @param {Member} member */
function data({ status }) {
  const { quota, storage } = status ?? {};
  if (quota) return usage(quota.used_bytes, quota.bytes, quotaShareMax);
  return storage ? [size(storage.data_bytes), muted(' (no quota)')] : none;
}

/** @param {Member} member */
function disk({ status }) {
  if (!status?.disk) return none;
  const { free_bytes: free, total_bytes: total } = status.disk;
  return usage(total - free, total, diskShareMax);
}

/** @param {Cluster} cluster */
export function space(cluster) {
  const members = cluster.members.filter(({ name }) => isMember(cluster, name))
    .sort((a, b) => a.name.localeCompare(b.name));
  return card('Disk space', table(members, m => m.name, 'No members.', [
    ['Server', m => row(m.name, !m.reachable && badge('unreachable', 'bad'),
      m.status?.out_of_space && badge('out of space', 'bad'))],
    ['Data and quota', data, 'wide'],
    ['Disk', disk, 'wide'],
  ]));
}
