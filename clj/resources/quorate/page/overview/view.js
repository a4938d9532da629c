// The overview: health at a glance, queues, disk space, activity and events.

import { h } from '../core/dom.js';
import { count, none, plural, size } from '../core/format.js';
import { failureTolerance, health, isMember, isRemoved, problems, statusOf, voters } from '../core/health.js';
import { href } from '../core/route.js';
import { state } from '../core/state.js';
import { fromCluster } from '../ui/live.js';
import { card, notice, tiles } from '../ui/widgets.js';
import { events } from './events.js';
import { plots } from './plots.js';
import { queues } from './queues.js';
import { space } from './space.js';

/** @param {Zones} zones */
function zoneSummary({ survives, advice, voters }) {
  const names = [...new Set(voters.flatMap(({ zone }) => zone ?? []))].sort();
  return card('Zones', [h('p', {}, `The voters are in ${plural(names.length, 'zone')}: ${names.join(', ')}. `,
    survives && 'The store survives the loss of any one.'),
  !survives && notice(advice ?? 'The store does not survive the loss of a zone.', 'warn')]);
}

/** @param {Cluster} cluster */
function summary(cluster) {
  const { label, tone, detail } = health(cluster);
  const members = cluster.members.filter(({ name }) => isMember(cluster, name));
  const { storage, disk, term, level } = statusOf(cluster, cluster.name) ?? {};
  const spare = failureTolerance(cluster);
  const versions = [...new Set(members.flatMap(({ version }) => version ?? []))].sort();
  const leadership = cluster.leader ? `Leader ${cluster.leader}, term ${term}` : 'No leader';
  const found = problems(cluster);
  const problemCard = found.length > 0
    && card('Problems', h('ul', { class: 'problems' }, found.map(text => h('li', {}, text))));
  // Its figures would describe a cluster that it no longer hears from.
  if (isRemoved(cluster)) return problemCard;
  return [
    tiles([
      // The banner has the details of an outage.
      state.error ? ['Cluster', 'Unknown', `Was: ${label}`]
        : ['Cluster', label, tone === 'warn' ? detail : leadership, tone],
      ['Servers reachable', `${members.filter(({ reachable }) => reachable).length} of ${members.length}`,
        h('a', { href: href('cluster') }, plural(voters(cluster).length, 'voter'))],
      ['Failure tolerance', spare, spare ? `${plural(spare, 'more server')} may fail`
        : tone === 'bad' ? 'Writes are already failing' : 'One failure can stop writes', spare ? undefined : 'warn'],
      storage ? ['Data on this server', size(storage.data_bytes), `${count(storage.keys)} keys, incl. internal`]
        : ['Free disk', size(disk?.free_bytes), 'On this server'],
      ['Version', versions.join(', '), `Cluster version ${level ?? none}`, versions.length > 1 ? 'warn' : undefined],
    ]),
    problemCard,
  ];
}

/** @param {AbortSignal} signal @returns {View} */
export const overviewView = signal => ({
  nodes: [
    h('h1', {}, 'Overview'), fromCluster(signal, summary), ...state.cluster?.operations_only ? [] : [queues(signal)],
    fromCluster(signal, cluster => [space(cluster), cluster.zones && zoneSummary(cluster.zones)]),
    plots(signal), events(signal),
  ],
});
