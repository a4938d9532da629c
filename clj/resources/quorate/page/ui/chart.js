// Draws one time series chart with uPlot.

/** @import uPlot from '../vendor/uplot.js' */
import { h } from '../core/dom.js';
import { clock, quantity } from '../core/format.js';

const height = 150;
const spanSecondsMin = 60;
const font = '11px system-ui, sans-serif';

/** @type {Promise<typeof uPlot | undefined> | undefined} */
let loading;

/** Resolves to undefined if the server lacks uPlot. */
export function loadLibrary() {
  loading ??= import('../vendor/uplot.js').then(module => new Promise(resolve => {
    document.head.append(h('link', {
      rel: 'stylesheet', href: '_page/vendor/uplot.css',
      onload: () => resolve(module.default), onerror: () => resolve(undefined),
    }));
  }), () => undefined);
  return loading;
}

/** Looked up on every draw, to follow the colour scheme. @param {string} name */
const colour = (name, alpha = '') => () => getComputedStyle(document.body).getPropertyValue(`--${name}`) + alpha;

/** A sample without neighbours has no line, so it needs a dot. @param {uPlot} plot @param {number} series */
const isolated = (plot, series) => [...plot.data[series]]
  .flatMap((value, i, all) => value !== null && (all[i - 1] ?? all[i + 1] ?? null) === null ? i : []);

/** @param {uPlot} plot @param {Samples} samples */
function markElections(plot, { term = [], time_ms }) {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.fillStyle = colour('bad')();
  term.forEach((now, i) => {
    if (!now || !term[i - 1] || now === term[i - 1]) return;
    const x = plot.valToPos(time_ms[i] / 1000, 'x', true);
    ctx.fillRect(x, bbox.top, devicePixelRatio, bbox.height);
    ctx.textAlign = 'right';
    ctx.fillText('election ', x, bbox.top);
  });
  ctx.restore();
}

/** @param {Plot} plot @returns {Omit<uPlot.Options, 'width'>} */
function options({ unit, series }) {
  const axis = { font, stroke: colour('muted'), grid: { stroke: colour('line'), width: 1 }, ticks: { show: false } };
  return {
    padding: [null, 44, null, null], // room for half of the last time
    height, legend: { show: false }, cursor: { y: false, drag: { x: false } },
    scales: {
      x: {
        range: ({ data: [times] }, from, to) => {
          if (!times.length) return [Date.now() / 1000 - spanSecondsMin, Date.now() / 1000];
          const end = times.length === 1 ? from : to; // uPlot stretches a single sample over years
          return [Math.min(from, end - spanSecondsMin), end];
        },
      },
      y: { range: (_, _min, max) => [0, max * 1.1 || 1] },
    },
    axes: [
      { ...axis, size: 26, space: 120, values: (_, ticks) => ticks.map(tick => clock(tick * 1000)) },
      { ...axis, size: 72, space: 24, values: (_, ticks) => ticks.map(tick => quantity(tick, unit)) },
    ],
    series: [{}, ...series.map((_, i) => ({
      stroke: colour(`series-${i}`), fill: colour(`series-${i}`, '18'), width: 2, dash: i ? [5, 3] : [],
      points: { show: false, filter: isolated, size: 7, fill: colour(`series-${i}`) },
    }))],
  };
}

/**
 * Returns the function that draws new samples.
 * @param {typeof uPlot} Library @param {HTMLElement} parent @param {Plot} definition
 * @param {(samples: Samples, index: number) => void} onPoint gets the sample under the pointer, or -1
 * @param {AbortSignal} signal
 */
export function chart(Library, parent, definition, onPoint, signal) {
  /** @type {Samples | undefined} */
  let shown;
  const plot = new Library({
    ...options(definition), width: parent.clientWidth,
    hooks: {
      draw: [self => shown && markElections(self, shown)],
      setCursor: [self => shown && onPoint(shown, self.cursor.idx ?? -1)],
    },
  }, undefined, parent);
  const resizes = new ResizeObserver(() => plot.setSize({ width: parent.clientWidth, height }));
  resizes.observe(parent);
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => plot.redraw(), { signal });
  signal.addEventListener('abort', () => {
    resizes.disconnect();
    plot.destroy();
  });
  return (/** @type {Samples} */ samples) => {
    shown = samples;
    plot.setData([samples.time_ms.map(ms => ms / 1000), ...definition.series.map(([key]) => samples[key])]);
  };
}
