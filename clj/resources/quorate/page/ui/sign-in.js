// Asks for a token.

import { token } from '../core/api.js';
import { h } from '../core/dom.js';
import { switchToken } from '../core/state.js';
import { perform } from './actions.js';
import { field, form, input, muted, notice, row } from './widgets.js';

/** @param {Draft} [draft] @returns {View} */
export function signInView(draft) {
  const secret = input('token', { type: 'password', required: true });
  queueMicrotask(() => secret.focus());
  return {
    nodes: [form(() => perform(async () => switchToken(secret.value.trim())), { class: 'card sign-in' },
      h('h1', {}, 'Sign in'),
      token() && notice('The token is invalid or has been revoked.', 'bad'),
      draft && notice('Your unsaved value will be back once you have signed in.', 'warn'),
      field('This cluster requires a token', secret),
      row(h('button', { class: 'primary' }, 'Sign in'), muted('It is kept until you close this tab.')))],
    draft: () => draft,
  };
}
