// Downloads a backup.

import { request } from '../core/api.js';
import { h } from '../core/dom.js';
import { size } from '../core/format.js';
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
  return `Downloaded ${name} (${size(content.size)}). Check it with quorate verify.`;
}

/** @param {Cluster} cluster */
export function backups({ partitions = [] }) {
  const blocked = needAdmin() || needQuorum() || (partitions.some(p => !p.leader) && 'A partition has no leader.');
  return h('div', { class: 'split' },
    h('p', { class: 'muted' }, 'A snapshot of all data, taken online. For large stores, use ',
      code('quorate backup FILE'), '.'),
    toolbar(button('Download backup', () => perform(download), { blocked })));
}
