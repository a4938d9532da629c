// Who holds and awaits which lock, its release by an admin, and which clients are connected.

import { get, request } from '../core/api.js';
import { h } from '../core/dom.js';
import { count, none, shorten, visible } from '../core/format.js';
import { allNames, listedName } from '../core/names.js';
import { needAdmin, needQuorum, needTyped, state } from '../core/state.js';
import { guardedButton } from '../ui/actions.js';
import { live } from '../ui/live.js';
import { catalog } from '../ui/paging.js';
import { card, code, detail, empty, muted, notice, since, table } from '../ui/widgets.js';

const unfoldedMax = 3;
const noteLengthMax = 200;
const holdersListedMax = 20; // by the server

/** @param {Contender} contender */
const who = ({ holder, server }) => visible(holder ?? (server === 'http' ? 'HTTP client' : server ?? 'unknown'));

/** @param {Contender} contender */
const noteOf = ({ note, note_edn }) => visible(shorten(note ?? note_edn ?? '', noteLengthMax));

/** @param {Contender} contender */
const description = contender => [
  h('b', {}, who(contender)), contender.since && detail('since ', since(contender.since)),
  h('div', { class: 'muted' }, noteOf(contender)),
];

/** @param {Contender} waiter */
const line = waiter => h('li', { 'data-id': waiter.token }, description(waiter));

/** @param {LockState} lock */
function waiters({ waiters: listed, waiting: total }) {
  if (!total) return muted('Nobody');
  return [
    h('ol', { class: 'contenders' }, listed.slice(0, unfoldedMax).map(line)),
    total > unfoldedMax && h('details', {}, h('summary', {}, `${count(total - unfoldedMax)} more`),
      h('ol', { class: 'contenders' }, listed.slice(unfoldedMax).map(line)),
      total > listed.length && muted(`Only the first ${listed.length} are listed.`)),
  ];
}

/** The fencing token keeps a late click from evicting the next holder. @param {Holding} holding */
function releaseButton({ lock, holder }) {
  if (!holder) return undefined;
  const { name, keys } = listedName(lock.name);
  const subject = `lock ${visible(name)}${lock.holders.length > 1 ? ` (token ${holder.token})` : ''}`;
  const note = noteOf(holder) && ` and the note "${noteOf(holder)}"`;
  const consequence = `It is held by ${who(holder)}, with the fencing token ${holder.token}${note}. `
    + 'That holder loses it at once, but may keep running. Stop it first unless its writes are fenced.';
  return guardedButton('Release', [`Release ${subject}?`, consequence], async () => {
    await request('DELETE', `_locks/${encodeURIComponent(name)}`, { keys, fencing_token: holder.token });
    return `Released ${subject}.`;
  }, { blocked: needQuorum(), subject });
}

/** One row for each holder, so that a button is level with the holder that it evicts. @param {LockState} lock */
const holdings = lock => (lock.holders.length ? lock.holders : [undefined])
  .map((holder, index) => /** @type {Holding} */ ({ lock, holder, index }));

/** @param {Holding} holding */
function lockCell({ lock: { name, holders }, index }) {
  const all = holders.length < holdersListedMax ? holders.length : `at least ${holders.length}`;
  return [code(listedName(name).name), holders.length > 1 && detail(`Holder ${index + 1} of ${all}`)];
}

/** @param {LockState[]} locks @param {string} noMatch */
const lockTable = (locks, noMatch) => table(locks.flatMap(holdings), row => `${row.holder?.token} ${row.lock.name}`,
  noMatch || (state.me?.admin ? 'No lock is held.' : 'No lock that your token can use is held.'), [
    ['Lock', lockCell],
    ['Held by', ({ holder }) => holder ? description(holder) : none, 'wide'],
    ['Waiting, in order', ({ lock, index }) => index === 0 && waiters(lock), 'wide'],
    ['Fencing token', ({ holder }) => holder?.token, 'number'],
    !needAdmin() && ['Actions', releaseButton, 'actions'],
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
