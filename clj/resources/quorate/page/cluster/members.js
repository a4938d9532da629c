// The members, and changes to them.

import { h } from '../core/dom.js';
import { count, micros, none, plural, size, time } from '../core/format.js';
import { isMember, isStalled, leaderOf, margin, membership, statusOf, voters } from '../core/health.js';
import { needAdmin, needQuorum } from '../core/state.js';
import { button, guardedButton, perform } from '../ui/actions.js';
import { dialog } from '../ui/dialog.js';
import { badge, code, field, muted, row, select, table } from '../ui/widgets.js';
import { change } from './changes.js';

/** @param {string} name */
const pathOf = name => `_members/${encodeURIComponent(name)}`;

/** @param {Cluster} cluster @param {string} name */
async function replace(cluster, name) {
  const candidates = cluster.members.filter(member => member.reachable).map(member => member.name);
  const choice = select('by', [['', 'Choose a server']]);
  choice.append(...candidates.map(candidate => new Option(candidate, candidate)));
  choice.required = true;
  const content = [h('p', {}, `Join the new server first. Once it is a voter, ${name} will be removed.`),
    field('New server', choice)];
  if (await dialog(`Replace ${name}?`, content, { accept: 'Replace', style: 'danger' })) {
    await perform(() => change('POST', `${pathOf(name)}/replace`, { by: choice.value }, `Replaced ${name}.`));
  }
}

/** @param {Cluster} cluster @param {string} name @param {string[]} rest the other voters */
function afterRemoval(cluster, name, rest) {
  const spare = margin(cluster, rest);
  return [
    'It will no longer vote or receive data.',
    name === cluster.name && 'It is the server that shows you this console, so you will have to use another.',
    spare > 0 ? `Afterwards, ${plural(spare, 'more server')} may fail.`
      : 'The failure tolerance will be 0: one failure can stop writes.',
  ].filter(Boolean).join(' ');
}

/** @param {Cluster} cluster @param {Member} member */
function actions(cluster, { name, reachable }) {
  const blocked = needAdmin() || needQuorum() || (!isMember(cluster, name) && `${name} is not a member.`);
  const rest = voters(cluster).filter(voter => voter !== name);
  const cannotLead = (name === cluster.leader && `${name} is already the leader.`)
    || (!reachable && `${name} is unreachable.`) || (!voters(cluster).includes(name) && `${name} is not a voter.`);
  const cannotLeave = (!rest.length && `${name} is the only voter.`)
    || (margin(cluster, rest) < 0 && `Without ${name}, the reachable servers would not form a quorum.`);
  return row(
    guardedButton('Lead', [`Make ${name} the leader?`, 'Writes pause briefly during the handover.'],
      () => change('POST', `${pathOf(name)}/lead`, {}, `${name} is now the leader.`),
      { blocked: blocked || cannotLead, subject: name, style: 'normal' }),
    button('Replace', () => replace(cluster, name),
      { blocked: blocked || (reachable && `${name} has not failed.`), subject: name, style: 'danger' }),
    guardedButton('Remove', [`Remove ${name} from the cluster?`, afterRemoval(cluster, name, rest)],
      () => change('DELETE', pathOf(name), {}, `Removed ${name}.`),
      { blocked: blocked || cannotLeave, subject: name }));
}

/** @param {Cluster} cluster @param {Member} member */
function role(cluster, { name, reachable, status, url }) {
  if (!reachable) return badge('unreachable', 'bad');
  if (!isMember(cluster, name)) return badge('not a member', 'warn');
  return row(badge(status?.role ?? (url ? 'starting' : 'running'), name === leaderOf(cluster) ? 'good' : 'plain'),
    isStalled(status) && badge('stalled', 'bad'), !!status?.host_pause_ms && badge('suspended', 'bad'),
    cluster.draining?.includes(name) && badge('draining', 'warn'));
}

/** Recent syncs, or the pending one if it is slower. @param {Member} member */
function logSync({ status }) {
  const { recent_us: recent, pending_us: pending = 0 } = status?.fsync ?? {};
  return micros(recent === undefined ? undefined : Math.max(recent, pending));
}

/** @param {Member} member */
const transfers = ({ name, status }) => (status?.snapshot_transfers ?? []).map(one =>
  h('p', {}, `${name} is sending a snapshot${one.group ? ` of ${one.group}` : ''} to ${one.server}: `,
    `${size(one.sent_bytes)} of ${size(one.total_bytes)}.`));

/** @param {Cluster} cluster @param {Member} member */
const zone = ({ zones }, { name, status }) =>
  status?.zone ?? zones?.voters.find(voter => voter.name === name)?.zone ?? none;

/** From the answering server to `member`. @param {Cluster} cluster @param {Member} member */
function roundTrip(cluster, { name, reachable }) {
  const address = membership(cluster).find(member => member.name === name)?.address;
  const peer = statusOf(cluster, cluster.name)?.peers?.find(one => one.address === address);
  return reachable && peer?.connected ? micros(peer.round_trip_us) : none;
}

/** @param {Cluster} cluster @param {Member} member */
function lag(cluster, { name, status }) {
  const last = statusOf(cluster, leaderOf(cluster))?.last_log_index;
  return last && status && isMember(cluster, name) ? count(Math.max(0, last - (status.applied_log_index ?? 0))) : none;
}

/** @param {Cluster} cluster */
function certificates(cluster) {
  const [first] = cluster.members.flatMap(({ name, status }) => (status?.certificates ?? []).map(c => ({ ...c, name })))
    .sort((a, b) => a.expires_ms - b.expires_ms);
  return first && ` The next certificate to expire is on ${first.name}, at ${time(first.expires_ms)}.`;
}

/** @param {Cluster} cluster */
export function members(cluster) {
  const blocked = needAdmin() || needQuorum();
  const howToAdd = cluster.join_flags ? ['run ', code('quorate add NAME'), ', which prints its command line.']
    : ['start another instance of the application with ', code(':join? true'), '.'];
  /** @type {[string, (member: Member) => string]} */
  const zoneColumn = ['Zone', m => zone(cluster, m)];
  return [
    table(cluster.members.toSorted((a, b) => a.name.localeCompare(b.name)), m => m.name, 'No members.', [
      ['Server', m => m.name === cluster.name ? [m.name, muted(' (this one)')]
        : m.url ? h('a', { href: `${m.url}/` }, m.name) : m.name],
      ['Role', m => role(cluster, m)],
      ...cluster.zones ? [zoneColumn] : [],
      ['Version', m => m.version ?? none],
      ['Lag', m => lag(cluster, m), 'number'],
      ['Store on disk', m => size(m.status?.storage?.disk_bytes), 'number'],
      ['Free disk', m => size(m.status?.disk?.free_bytes), 'number'],
      ['Log sync', logSync, 'number'],
      ['Round trip', m => roundTrip(cluster, m), 'number'],
      ['Actions', m => actions(cluster, m), 'actions'],
    ]),
    cluster.members.flatMap(transfers),
    h('p', { class: 'muted' }, blocked ? `Members cannot be changed. ${blocked}` : ['To add a server, ', howToAdd],
      certificates(cluster)),
  ];
}
