// This server's recent events, with repeats folded.

import { get } from '../core/api.js';
import { h } from '../core/dom.js';
import { time } from '../core/format.js';
import { live } from '../ui/live.js';
import { badge, card, empty, muted } from '../ui/widgets.js';

/** Repeats may differ in their measurements, but not in names, addresses or terms. @param {ServerEvent} event */
const gist = ({ text }) => text.replace(/\b\d[\d.,]* ?(?:[mµ]?s|seconds?|times)\b/g, '#');

/** Groups repeats, even if other events came between. Newest first. @param {ServerEvent[]} all oldest first */
export const fold = all => [...Map.groupBy(all.toReversed(), gist).values()];

/** @param {ServerEvent[]} repeats */
function line(repeats) {
  const [latest] = repeats;
  return h('li', { 'data-id': gist(latest) }, muted(time(latest.time_ms)), h('span', {}, latest.text, ' ',
    repeats.length > 1 && badge(`${repeats.length} times since ${time(repeats[repeats.length - 1].time_ms)}`)));
}

/** @param {AbortSignal} signal */
export const events = signal => card('Events', live(signal, attempt => get('_explain', {}, attempt),
  page => page.events.length ? h('ol', { class: 'events', tabindex: 0 }, fold(page.events).map(line))
    : empty('No events yet.'), { local: true }).node);
