// Modal dialogs.

import { failure } from '../core/api.js';
import { h, patch } from '../core/dom.js';
import { form, notice, row } from './widgets.js';

const dismissals = new EventTarget();

/** Cancels the open dialogs, except those that are `lasting` or whose request is under way. */
export const dismissDialogs = () => dismissals.dispatchEvent(new Event('dismiss'));

/**
 * Resolves to whether the user accepted. If `submit` throws, the dialog shows why and stays open.
 * @param {string} title @param {Content} content
 * @param {{ accept?: string, style?: string, submit?: () => Promise<void>, lasting?: boolean }} options
 * @returns {Promise<boolean>}
 */
export function dialog(title, content, { accept, style = 'primary', submit, lasting } = {}) {
  const errors = h('div', { role: 'alert' });
  // Cancel comes first and so has the focus: a stray Enter destroys nothing.
  const cancel = h('button', { type: 'button', onclick: () => { element.close(); } }, accept ? 'Cancel' : 'Close');
  const element = h('dialog', { 'aria-label': title }, form(finish, {},
    h('h2', {}, title), content, errors, row(cancel, accept && h('button', { class: style }, accept))));
  element.oncancel = () => !cancel.disabled;
  const dismiss = () => cancel.click();
  if (!lasting) dismissals.addEventListener('dismiss', dismiss);

  async function finish() {
    if (cancel.disabled) return;
    cancel.disabled = true;
    try {
      await submit?.();
      element.close('accepted');
    } catch (thrown) {
      patch(errors, notice(failure(thrown).message, 'bad'));
    } finally {
      cancel.disabled = false;
    }
  }

  document.body.append(element);
  element.showModal();
  return new Promise(resolve => element.addEventListener('close', () => {
    dismissals.removeEventListener('dismiss', dismiss);
    element.remove();
    resolve(element.returnValue === 'accepted');
  }));
}

/** @param {string} question @param {string} consequence @param {string} accept */
export const confirm = (question, consequence, accept, style = 'danger') =>
  dialog(question, h('p', {}, consequence), { accept, style });
