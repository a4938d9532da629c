// Who holds and awaits which lock, its release by an admin, and which clients are connected.

import { get, request } from '../core/api.js';
import { h } from '../core/dom.js';
import { count, none, shorten, visible } from '../core/format.js';
import { allNames, listedName } from '../core/names.js';
import { needAdmin, needQuorum, needTyped, state } from '../core/state.js';
import { guardedButton } from '../ui/actions.js';
import { live } from '../ui/live.js';
import { catalog } from '../ui/paging.js';
import { card, code, empty, muted, notice, since, table } from '../ui/widgets.js';

const unfoldedMax = 3;

/** @param {string} [server] */
const who = server => server === 'http' ? 'HTTP client' : visible(server ?? 'unknown');

/** @param {Contender} contender */
const line = ({ server, token, since: when, note, note_edn }) => h('li', { 'data-id': token },
  h('b', {}, who(server)), when && [' since ', since(when)],
  h('div', { class: 'muted' }, shorten(note ?? note_edn ?? '', 200)));

/** @param {Contender[]} listed @param {number} total */
function contenders(listed, total) {
  if (!total) return muted('Nobody');
  return [
    h('ol', { class: 'contenders' }, listed.slice(0, unfoldedMax).map(line)),
    total > unfoldedMax && h('details', {}, h('summary', {}, `${count(total - unfoldedMax)} more`),
      h('ol', { class: 'contenders' }, listed.slice(unfoldedMax).map(line)),
      total > listed.length && muted(`Only the first ${listed.length} are listed.`)),
  ];
}

/** The fencing token keeps a late click from evicting the next holder. @param {LockState} lock */
const releaseButtons = lock => lock.holders.map(({ server, token }) => {
  const { name, keys } = listedName(lock.name);
  const subject = `lock ${visible(name)}${lock.holders.length > 1 ? ` (token ${token})` : ''}`;
  const consequence = `Its holder (${who(server)}, fencing token ${token}) loses it at once, but may keep running. `
    + 'Stop the holder first unless its writes are fenced.';
  return h('div', { 'data-id': token }, guardedButton('Release', [`Release ${subject}?`, consequence], async () => {
    await request('DELETE', `_locks/${encodeURIComponent(name)}`, { keys, fencing_token: token });
    return `Released ${subject}.`;
  }, { blocked: needQuorum(), subject }));
});

/** @param {LockState[]} locks @param {string} noMatch */
const lockTable = (locks, noMatch) => table(locks, lock => lock.name,
  noMatch || (state.me?.admin ? 'No lock is held.' : 'No lock that your token can use is held.'), [
    ['Lock', lock => code(listedName(lock.name).name)],
    ['Held by', lock => contenders(lock.holders, lock.holders.length), 'wide'],
    ['Waiting, in order', lock => contenders(lock.waiters, lock.waiting), 'wide'],
    ['Fencing token', lock => lock.holders.map(({ token }) => h('div', {}, token)), 'number'],
    !needAdmin() && ['Actions', releaseButtons, 'actions'],
  ]);

/** @param {Responses['_clients']} report */
function clientTable({ clients, connected, unreachable }) {
  return [
    unreachable.length > 0 && notice(`No report from ${unreachable.join(', ')}, so clients may be missing.`, 'warn'),
    connected > clients.length && notice(`Showing ${clients.length} of ${count(connected)} connections.`, 'plain'),
    table(clients, client => `${client.server} ${client.id}`, !connected && 'No JVM clients are connected.', [
      ['Client', client => code(client.name ?? client.id)],
      ['Address', client => client.address, 'wide'],
      ['Server', client => client.server],
      ['Token', client => client.token ?? none],
      ['Group', client => client.group ?? none],
      ['Connected since', client => since(client.since_ms), 'wide'],
    ]),
  ];
}

/** @param {AbortSignal} signal @returns {View} */
export function locksView(signal) {
  const blocked = state.cluster?.operations_only ? 'This node runs its own state machine, so it has no locks.'
    : needTyped();
  const locks = blocked ? card('Locks', empty(blocked))
    : catalog(signal, 'Locks', (query, attempt) => get('_locks', { ...query, keys: allNames() }, attempt), lockTable);
  const clients = needAdmin() ? empty(needAdmin())
    : live(signal, attempt => get('_clients', {}, attempt), clientTable, { local: true }).node;
  return { nodes: [h('h1', {}, 'Locks and clients'), locks, card('Clients', clients)] };
}
