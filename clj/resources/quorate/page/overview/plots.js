// Plots of the last ten minutes. Without uPlot on the server's class path, only the latest figures show.

import { get } from '../core/api.js';
import { h, patch } from '../core/dom.js';
import { poll } from '../core/poll.js';
import { state } from '../core/state.js';
import { loadLibrary } from '../ui/chart.js';
import { figure } from '../ui/figure.js';
import { notice } from '../ui/widgets.js';

/** @type {Plot[]} */
const definitions = [
  { title: 'Commands applied', unit: '/s', series: [['applied', 'All clients']] },
  { title: 'Log sync time', unit: ' ms', series: [['sync_ms', 'Mean']] },
  { title: 'HTTP requests', unit: '/s', series: [['writes', 'Writes'], ['reads', 'Reads']] },
  { title: 'HTTP response time', unit: ' ms', series: [['write_ms', 'Writes'], ['read_ms', 'Reads']] },
];

/** @param {AbortSignal} signal */
export function plots(signal) {
  const figures = definitions.map(plot => figure(signal, plot));
  const remark = h('div');
  poll(signal, attempt => Promise.all([get('_trends', {}, attempt), loadLibrary()]), ({ value, error }) => {
    if (!value) return patch(remark, !state.error && notice(`The plots are not up to date. ${error?.message}`, 'warn'));
    const [trends, library] = value;
    patch(remark, !library
      && notice('uPlot did not load. For plots, add org.webjars.npm:uplot to the class path and reload.', 'plain'));
    if (trends.time_ms) for (const { show } of figures) show(trends, library);
  });
  return h('div', { class: 'live' }, remark, h('div', { class: 'plots' }, figures.map(({ node }) => node)));
}
