// Shows when the last backup was taken, and downloads one.

import { failure, request } from '../core/api.js';
import { h } from '../core/dom.js';
import { duration, size, time } from '../core/format.js';
import { needAdmin, needQuorum } from '../core/state.js';
import { button, perform, toolbar } from '../ui/actions.js';
import { code } from '../ui/widgets.js';

const timeoutMs = 3_600_000;

/** A plain link could neither send the token nor report a failure. */
async function download() {
  const response = await request('GET', '_backup', {}, { timeoutMs });
  const name = response.headers.get('Content-Disposition')?.match(/filename="(.+)"/)?.[1] ?? 'quorate.backup';
  const content = await response.blob();
  const href = URL.createObjectURL(content);
  h('a', { href, download: name }).click();
  URL.revokeObjectURL(href);
  const id = response.headers.get('Backup-Id');
  const warning = id && await request('POST', '_backup', { id })
    .then(() => '', thrown => ` It does not count as the last backup: ${failure(thrown).message}`);
  return `Downloaded ${name} (${size(content.size)}). Check it with quorate verify.${warning ?? ''}`;
}

/** @param {number} [ms] */
const lastBackup = ms => ms ? `Last backup: ${time(ms)}, ${duration(Date.now() - ms)} ago.` : 'No backup is on record.';

/** @param {Cluster} cluster */
export function backups({ partitions = [], last_backup_ms }) {
  const blocked = needAdmin() || needQuorum() || (partitions.some(p => !p.leader) && 'A partition has no leader.');
  return h('div', { class: 'split' },
    h('p', {}, lastBackup(last_backup_ms), ' ',
      h('span', { class: 'muted' }, 'For large stores and schedules, use ', code('quorate backup'), '.')),
    toolbar(button('Download backup', () => perform(download), { blocked })));
}
