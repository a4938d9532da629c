// The cells that jobs and dead letters have in common.

import { h } from '../core/dom.js';
import { none, shorten, time } from '../core/format.js';
import { dialog } from '../ui/dialog.js';
import { code, detail } from '../ui/widgets.js';

const errorLengthMax = 120;

/** @param {Job} [job] */
export function keyCell(job) {
  const key = job?.key ?? job?.key_edn;
  return key === undefined ? none : code(key);
}

/**
 * The start of an error, which opens the rest.
 * @param {string} job its name @param {string | undefined} error @param {string} [when]
 */
export function errorCell(job, error, when) {
  if (!error && !when) return none;
  const excerpt = shorten((error ?? '').trim().split('\n')[0], errorLengthMax) || 'No message';
  const open = () => dialog(`Error of job ${job}`, h('pre', { class: 'value', tabindex: 0 }, error));
  return [
    error && error !== excerpt
      ? h('button', { type: 'button', class: 'preview prose', title: 'Inspect', onclick: open }, excerpt)
      : h('bdi', {}, excerpt),
    when && detail(time(when)),
  ];
}
