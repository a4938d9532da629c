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

/** @type {[Grant, string][]} */
const kinds = [
  ['read_keys', 'Read raw keys'], ['write_keys', 'Write raw keys'], ['read_edn', 'Read typed keys'],
  ['write_edn', 'Write typed keys'], ['data', 'Atoms, maps and sets'], ['locks', 'Locks'],
  ['lock_prefixes', 'Locks by prefix'], ['groups', 'Full use of groups'],
  ['query_groups', 'Query groups'], ['submit_groups', 'Submit to groups'],
  ['produce_queues', 'Produce for queues'], ['consume_queues', 'Consume from queues'],
  ['administer_queues', 'Administer queues'], ['queues', 'Full use of queues'],
  ['produce_logs', 'Produce for logs'], ['consume_logs', 'Consume from logs'],
  ['administer_logs', 'Administer logs'], ['logs', 'Full use of logs'],
  ['read', 'Read raw keys, _queues/ and _logs/'], ['write', 'Write raw keys, _queues/ and _logs/'],
];

/** @type {Grant[]} */
const rawKinds = ['read', 'write', 'read_keys', 'write_keys'];

/** @param {{ warnings?: string[] }} token */
const warnings = token => (token.warnings ?? []).map(warning => notice(warning, 'warn'));

/** The server's own words. @param {Token} token */
const grants = token => token.admin ? badge('admin', 'warn')
  : [(token.allows ?? []).map(sentence => h('div', {}, sentence)), warnings(token)];

/** @param {Grant} kind @param {string} text */
const parseGrants = (kind, text) => text.split('\n').filter(Boolean)
  .map(line => line === '""' && rawKinds.includes(kind) ? '' : line);

async function create() {
  const isFirst = !!state.me?.anonymous;
  const name = input('name', { required: true });
  const admin = input('admin', { type: 'checkbox', checked: isFirst, disabled: isFirst });
  const metrics = input('metrics', { type: 'checkbox' });
  const fields = kinds.map(([kind]) => h('textarea', { name: kind, rows: 2, spellcheck: 'false' }));
  const limited = h('div', { hidden: isFirst },
    h('p', { class: 'muted' }, 'One prefix or name per line, such as users/ or :mail. "" is all raw keys.'),
    h('div', { class: 'grants' }, kinds.map(([, label], i) => field(label, fields[i]))),
    h('label', {}, metrics, ' Metrics of all queues and logs'));
  admin.onchange = () => { limited.hidden = admin.checked; };
  /** @type {{ token: string, warnings?: string[] }} */
  let made = { token: '' };
  const submit = async () => {
    const wanted = admin.checked ? [] : kinds.map(([kind], i) => [kind, parseGrants(kind, fields[i].value)]);
    const token = { name: name.value, admin: admin.checked, metrics: metrics.checked, ...Object.fromEntries(wanted) };
    made = await post('_tokens', {}, token);
  };
  const content = [
    (isFirst || state.me?.name === 'ADMIN_TOKEN')
      && notice('Once the cluster stores a token, anonymous access ends for all HTTP and JVM clients.', 'warn'),
    field('Name', name), h('label', {}, admin, ' Admin: allow everything'), limited,
  ];
  if (!await dialog('New token', content, { accept: 'Create', submit })) return;
  if (isFirst) switchToken(made.token);
  else refreshAll();
  await dialog(`Token ${name.value}`, [h('p', {}, 'Copy it now. It cannot be shown again.'),
    input('secret', { value: made.token, readonly: true, 'aria-label': 'Token' }), ...warnings(made)]);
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
