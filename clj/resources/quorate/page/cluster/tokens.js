// Lists, creates and revokes tokens.

import { get, post } from '../core/api.js';
import { h } from '../core/dom.js';
import { refreshAll } from '../core/poll.js';
import { needAdmin, needQuorum, state, switchToken } from '../core/state.js';
import { button, guardedButton, toolbar } from '../ui/actions.js';
import { dialog } from '../ui/dialog.js';
import { fromCluster } from '../ui/live.js';
import { paged, slice } from '../ui/paging.js';
import { badge, card, field, input, muted, notice, table } from '../ui/widgets.js';
import { change } from './changes.js';
import { grantForm } from './grants.js';

/** @param {{ warnings?: string[] }} token */
const warnings = token => (token.warnings ?? []).map(warning => notice(warning, 'warn'));

/** The server's own words. @param {Token} token */
const grants = token => token.admin ? badge('admin', 'warn')
  : [(token.allows ?? []).map(sentence => h('div', {}, sentence)), warnings(token)];

/** The clipboard's API exists only with HTTPS and on loopback. @param {string} secret */
function secretBox(secret) {
  const box = input('secret', { value: secret, readonly: true, 'aria-label': 'Token' });
  const outcome = h('p', { class: 'muted', role: 'status' });
  async function copy() {
    box.select();
    const copied = await navigator.clipboard?.writeText(secret).then(() => true, () => false);
    outcome.textContent = copied ? 'Copied.' : 'The browser refused. The token is selected; copy it with Ctrl+C.';
  }
  return [h('div', { class: 'secret' }, box, button('Copy', copy, { style: 'primary' })), outcome];
}

async function create() {
  const isFirst = !!state.me?.anonymous;
  const name = input('name', { required: true });
  const admin = input('admin', { type: 'checkbox', checked: isFirst, disabled: isFirst });
  const limited = grantForm();
  limited.node.hidden = isFirst;
  admin.onchange = () => { limited.node.hidden = admin.checked; };
  /** @type {{ token: string, warnings?: string[] }} */
  let made = { token: '' };
  let warned = '';
  async function submit() {
    const doubts = admin.checked ? '' : limited.doubts().join(' ');
    if (doubts && doubts !== warned) {
      warned = doubts;
      throw new Error(`${doubts} If you mean that, press Create again.`);
    }
    made = await post('_tokens', {}, { name: name.value, ...admin.checked ? { admin: true } : limited.grants() });
  }
  const content = [
    (isFirst || state.me?.name === 'ADMIN_TOKEN')
      && notice('Once the cluster stores a token, anonymous access ends for all HTTP and JVM clients.', 'warn'),
    field('Name', name), h('label', {}, admin, ' Admin: allow everything'), limited.node,
  ];
  if (!await dialog('New token', content, { accept: 'Create', submit })) return;
  if (isFirst) switchToken(made.token);
  else refreshAll();
  await dialog(`Token ${name.value}`,
    [h('p', {}, 'Copy it now. It cannot be shown again.'), secretBox(made.token), warnings(made)], { lasting: true });
}

/** @param {Token} token @param {Token[]} all */
function revokeButton(token, all) {
  const name = token.name ?? '';
  const isLastAdmin = token.admin && all.length > 1 && all.filter(({ admin }) => admin).length === 1;
  const blocked = needQuorum() || (name === 'ADMIN_TOKEN' && "This token is set in the server's configuration.")
    || (isLastAdmin && 'This is the last admin token; create another one first.');
  const consequence = `Its clients will lose access${name === state.me?.name ? ', and so will you' : ''}.`;
  return guardedButton('Revoke', [`Revoke the token ${name}?`, consequence],
    () => change('DELETE', `_tokens/${encodeURIComponent(name)}`, {}, `Revoked ${name}.`), { blocked, subject: name });
}

/** @param {AbortSignal} signal */
function listing(signal) {
  /** @type {Token[]} */
  let all = [];
  return paged(signal, async (paging, attempt) => {
    all = (await get('_tokens', {}, attempt)).tokens;
    return slice(all, paging);
  }, page => page.items, shown => table(shown, token => token.name ?? '', 'No tokens yet, so clients are anonymous.', [
    ['Token', token => [token.name, token.name === state.me?.name && muted(' (yours)')]],
    ['Grants', grants, 'wide'],
    ['Actions', token => revokeButton(token, all), 'actions'],
  ])).node;
}

/** @param {AbortSignal} signal */
export const tokens = signal => card('Tokens',
  state.me?.admin ? listing(signal)
    : state.me && [h('p', {}, `Your token, ${state.me.name}, allows:`), grants(state.me)],
  fromCluster(signal, () => toolbar(button('New token', create, { blocked: needAdmin() || needQuorum() }))));
