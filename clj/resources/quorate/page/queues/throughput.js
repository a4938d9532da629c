// Plots a queue's throughput. Servers keep only totals, so the plot begins when the page is opened.

import { h } from '../core/dom.js';
import { loadLibrary } from '../ui/chart.js';
import { figure } from '../ui/figure.js';

const spanMs = 600_000;

/**
 * The rates between successive totals. A total that falls, as when the queue is deleted, leaves a gap.
 * @param {Totals[]} samples oldest first
 */
export function rates(samples) {
  const later = samples.slice(1);
  const rate = (/** @type {'completed' | 'failed'} */ total) => later.map((now, i) => {
    const perSecond = 1000 * (now[total] - samples[i][total]) / (now.time_ms - samples[i].time_ms);
    return perSecond >= 0 ? perSecond : null;
  });
  return { time_ms: later.map(({ time_ms }) => time_ms), completed: rate('completed'), failed: rate('failed') };
}

/** @param {AbortSignal} signal */
export function throughput(signal) {
  const plot = figure(signal, {
    title: 'Throughput', unit: '/s', period: 'since this page was opened, for up to ten minutes',
    series: [['completed', 'Completed'], ['failed', 'Failed']],
  });
  /** @type {Totals[]} */
  let samples = [];
  return {
    node: h('div', { class: 'live' }, plot.node),
    /** @param {Queue} queue */
    async record({ completed = 0, failed = 0 }) {
      const now = Date.now();
      // The refresh after an action would make a spike of a single job.
      if (samples.some(({ time_ms }) => Math.abs(now - time_ms) < 1000)) return;
      samples = samples.filter(({ time_ms }) => time_ms < now && now - time_ms <= spanMs);
      samples.push({ time_ms: now, completed, failed });
      const library = await loadLibrary();
      if (!signal.aborted) plot.show(rates(samples), library);
    },
  };
}
