// How listings show a queue, and why it needs attention. The server decides that.

import { h } from '../core/dom.js';
import { count } from '../core/format.js';
import { allNames, listedName } from '../core/names.js';
import { href } from '../core/route.js';
import { state } from '../core/state.js';
import { badge, code, detail } from '../ui/widgets.js';

/** Most urgent first. @type {Record<Attention, [label: string, tone: Tone]>} */
const reasons = {
  failing: ['Jobs are failing', 'bad'],
  no_worker: ['No worker', 'bad'],
  held_too_long: ['A job may be hung', 'bad'],
  stalled: ['Falling behind', 'warn'],
  dead_letters: ['Dead letters', 'warn'],
  paused: ['Paused', 'warn'],
};

/** @param {Queue} queue one that needs attention */
const rank = ({ attention }) => Object.keys(reasons).indexOf(attention[0]);

/** @param {Queue} a @param {Queue} b */
export const byUrgency = (a, b) => rank(a) - rank(b);

/** @param {Queue} queue one that needs attention */
export const toneOf = ({ attention }) => reasons[attention[0]][1];

/** @param {Queue} queue @param {Attention[]} evident the reasons that the caller shows in another way */
export const attentionBadges = ({ attention }, evident = []) =>
  attention.filter(reason => !evident.includes(reason)).map(reason => badge(...reasons[reason]));

/** Where the letters are, if other queues may have theirs there too. @param {Queue} queue */
export const sharedIn = ({ dead, dead_edn }) => dead > 0 && !!dead_edn && ['in ', code(dead_edn)];

/** @param {Queue} queue */
export const deadCell = queue =>
  queue.dead ? [badge(count(queue.dead), 'bad'), sharedIn(queue) && detail(sharedIn(queue))] : count(queue.dead);

/**
 * Leaves out the default dead-letter queues, whose letters count with their own queue, unless some have failed in turn.
 * @param {Queue[]} queues
 */
export const withoutLetters = queues => queues.filter(({ source_edn, dead }) => !source_edn || dead);

/**
 * The number of dead letters, each counted once however many queues share its queue, and the queues that hold none.
 * @param {Queue[]} queues
 */
export function splitLetters(queues) {
  const edn = (/** @type {Queue} */ { name }) => allNames() ? name : JSON.stringify(name);
  const letters = new Map(queues.map(queue => [queue.dead_edn ?? `[${edn(queue)} :dead]`, queue.dead]));
  return {
    dead: [...letters.values()].reduce((sum, n) => sum + n, 0),
    working: queues.filter(queue => !letters.has(edn(queue))),
  };
}

/** @param {string} kind @param {string} item */
export const noneListed = (kind, item) => state.me?.admin ? `No ${kind}s yet. A ${kind} appears with its first ${item}.`
  : `There are no ${kind}s that your token can read.`;

/** @param {'queue' | 'log'} kind @param {string} listed */
export function nameLink(kind, listed) {
  const { name, keys } = listedName(listed);
  return h('a', { href: href('queues', { [kind]: name, keys }) }, code(name));
}
