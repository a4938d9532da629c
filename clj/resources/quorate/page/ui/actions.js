// Buttons, and the report of what they did.

import { failure } from '../core/api.js';
import { byId, h } from '../core/dom.js';
import { refreshAll } from '../core/poll.js';
import { confirm } from './dialog.js';
import { muted, row } from './widgets.js';

/** @type {WeakSet<EventTarget>} */
const running = new WeakSet();
let pending = 0;

export const dismissToast = () => byId('toast').replaceChildren();

/** @param {string} message @param {Tone} tone */
function toast(message, tone) {
  byId('toast').replaceChildren(h('div', { class: `notice ${tone}` },
    h('span', {}, message), h('button', { type: 'button', onclick: dismissToast }, 'Dismiss')));
}

/** Runs `action`, shows its message or error, and reloads the view. @param {Action} action */
export async function perform(action) {
  dismissToast();
  document.body.toggleAttribute('data-busy', ++pending > 0);
  try {
    const message = await action();
    if (message) toast(message, 'good');
  } catch (thrown) {
    toast(failure(thrown).message, 'bad');
  } finally {
    document.body.toggleAttribute('data-busy', --pending > 0);
    refreshAll();
  }
}

/**
 * Makes a double click, or Enter held down, press one button once. This is not left to each button, because the
 * second click may land on a dialog or on the row that has moved up. Paging and folding change nothing, so they repeat.
 */
export function ignoreRepeatedPresses() {
  const ignore = (/** @type {Event} */ event) => {
    if (!(event.target instanceof Element && event.target.closest('button:not(.pager *, .folder)'))) return;
    event.preventDefault();
    event.stopPropagation();
  };
  addEventListener('click', event => event.detail > 1 && ignore(event), true);
  addEventListener('keydown', event => event.repeat && event.key === 'Enter' && ignore(event), true);
}

/**
 * A `blocked` button stays focusable and states the reason when pressed, because tooltips need a mouse.
 * @param {string} label @param {() => unknown} press @param {ButtonOptions} options
 */
export function button(label, press, { blocked, style, subject } = {}) {
  return h('button', {
    type: 'button', class: style, title: blocked, 'aria-disabled': !!blocked, 'data-id': label,
    'aria-label': subject && `${label} ${subject}`,
    onclick: async ({ target }) => {
      if (blocked) return toast(blocked, 'warn');
      if (!target || running.has(target)) return;
      running.add(target);
      try {
        await press();
      } finally {
        running.delete(target);
      }
    },
  }, label);
}

/**
 * A button that asks first. It looks destructive unless it has another `style`.
 * @param {string} label @param {[question: string, consequence: string]} prompt @param {Action} action
 * @param {ButtonOptions} options
 */
export function guardedButton(label, prompt, action, { style = 'danger', ...options }) {
  const press = async () => await confirm(...prompt, label, style === 'danger' ? style : 'primary') && perform(action);
  return button(label, press, { style, ...options });
}

/** Buttons, with the reasons for the disabled ones spelled out. @param {HTMLButtonElement[]} buttons */
export const toolbar = (...buttons) => row(buttons, muted([...new Set(buttons.map(({ title }) => title))].join(' ')));
