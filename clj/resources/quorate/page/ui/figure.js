// A card with a plot and its latest figures. Without uPlot, only the figures show.

import { h, patch } from '../core/dom.js';
import { quantity } from '../core/format.js';
import { chart } from './chart.js';
import { card } from './widgets.js';

/** @param {AbortSignal} signal @param {Plot} plot */
export function figure(signal, plot) {
  const legend = h('div', { class: 'row legend' });
  const canvas = h('div', { class: 'chart', role: 'img' });
  /** @type {ReturnType<typeof chart> | undefined} */
  let draw;

  /** @param {Samples} samples @param {number} index */
  const caption = (samples, index) => patch(legend, plot.series.map(([key, label], i) =>
    h('span', { class: `series-${i}` }, `${label} `, h('b', {}, quantity(samples[key].at(index), plot.unit)))));

  return {
    node: card(plot.title, canvas, legend),
    /** @param {Samples} samples @param {Awaited<ReturnType<typeof import('./chart.js').loadLibrary>>} library */
    show(samples, library) {
      const peak = Math.max(0, ...plot.series.flatMap(([key]) => samples[key].map(Number)));
      const period = plot.period ?? 'in the last ten minutes';
      canvas.ariaLabel = `${plot.title} ${period}: at most ${quantity(peak, plot.unit)}`;
      canvas.hidden = !library;
      caption(samples, -1);
      draw ??= library && chart(library, canvas, plot, caption, signal);
      draw?.(samples);
    },
  };
}
