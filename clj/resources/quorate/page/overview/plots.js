// Plots of the last ten minutes. Without uPlot on the server's class path, only the latest figures show.

import { get } from '../core/api.js';
import { h, patch } from '../core/dom.js';
import { quantity } from '../core/format.js';
import { poll } from '../core/poll.js';
import { state } from '../core/state.js';
import { card, notice } from '../ui/widgets.js';
import { chart, loadLibrary } from './chart.js';

/** @type {Plot[]} */
const definitions = [
  { title: 'Commands applied', unit: '/s', series: [['applied', 'All clients']] },
  { title: 'Log sync time', unit: ' ms', series: [['sync_ms', 'Mean']] },
  { title: 'HTTP requests', unit: '/s', series: [['writes', 'Writes'], ['reads', 'Reads']] },
  { title: 'HTTP response time', unit: ' ms', series: [['write_ms', 'Writes'], ['read_ms', 'Reads']] },
];

/** @param {AbortSignal} signal @param {Plot} plot */
function figure(signal, plot) {
  const legend = h('div', { class: 'row legend' });
  const canvas = h('div', { class: 'chart', role: 'img' });
  /** @type {ReturnType<typeof chart> | undefined} */
  let draw;

  /** @param {Trends} trends @param {number} index */
  const caption = (trends, index) => patch(legend, plot.series.map(([key, label], i) =>
    h('span', { class: `series-${i}` }, `${label} `, h('b', {}, quantity(trends[key].at(index), plot.unit)))));

  return {
    node: card(plot.title, canvas, legend),
    /** @param {Trends} trends @param {Awaited<ReturnType<typeof loadLibrary>>} library */
    show(trends, library) {
      const peak = Math.max(0, ...plot.series.flatMap(([key]) => trends[key].map(Number)));
      canvas.ariaLabel = `${plot.title} in the last ten minutes: at most ${quantity(peak, plot.unit)}`;
      canvas.hidden = !library;
      caption(trends, -1);
      draw ??= library && chart(library, canvas, plot, caption, signal);
      draw?.(trends);
    },
  };
}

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
