// Derives the cluster's health from `/_cluster`. Pure.

import { plural, size } from './format.js';

const freeShareMin = 0.1;

/** @param {Cluster} cluster @param {string | null} server */
export const statusOf = (cluster, server) => cluster.members.find(({ name }) => name === server)?.status;

/** The membership as the answering server knows it. @param {Cluster} cluster */
export const membership = cluster => statusOf(cluster, cluster.name)?.members ?? [];

/** @param {Cluster} cluster */
export const voters = cluster => [...new Set(membership(cluster).filter(m => m.voter).map(m => m.name))];

/** @param {Cluster} cluster @param {string} server */
export const isMember = (cluster, server) =>
  !membership(cluster).length || membership(cluster).some(({ name }) => name === server);

/** How many of `servers` are reachable beyond a majority. @param {Cluster} cluster @param {string[]} servers */
export function margin(cluster, servers) {
  const up = cluster.members.filter(({ name, reachable }) => reachable && servers.includes(name));
  return up.length - Math.floor(servers.length / 2) - 1;
}

/**
 * Whether the log or store of a server, or of its replica of `partition`, is stalled.
 * @param {Status | undefined} status @param {number} [partition]
 */
export const isStalled = (status, partition) =>
  !!(status?.stalled || status?.stalled_partitions?.some(one => one === (partition ?? one)));

/** How many more servers may fail, whichever they are. Stalled ones count as failed. @param {Cluster} cluster */
export function failureTolerance(cluster) {
  if (!cluster.leader) return 0;
  /** @param {number} partition 0 for the root group */
  const working = partition =>
    ({ ...cluster, members: cluster.members.filter(({ status }) => !isStalled(status, partition)) });
  return Math.max(0, Math.min(
    margin(working(0), voters(cluster)),
    // A server may answer HTTP and yet be cut off from the leader.
    statusOf(cluster, cluster.leader)?.failure_tolerance ?? Infinity,
    ...(cluster.partitions ?? [])
      .map(({ partition, leader, servers }) => leader ? margin(working(partition), servers) : 0)));
}

/** @param {Member} member */
function memberProblems({ name, reachable, status }) {
  const { free_bytes: free = 0, total_bytes: total = 0 } = status?.disk ?? {};
  return [
    !reachable && 'Unreachable; restart or replace it.', status?.problem, status?.waiting_for,
    free < total * freeShareMin && `Its disk has only ${size(free)} of ${size(total)} left; free some space.`,
  ].filter(Boolean).map(problem => `${name}: ${problem}`).concat((status?.diverged ?? [])
    .map(({ server }) => `${server}: Its state differs from the majority's; replace its data.`));
}

/** One line for each problem of a server, however many partitions have it. @param {Partition[]} partitions */
function partitionProblems(partitions) {
  const all = partitions.flatMap(({ partition, problems }) => problems.map(one => ({ ...one, partition })));
  return [...Map.groupBy(all, ({ server, problem }) => `${server} ${problem}`).values()]
    .map(same => `${same[0].server}, partition ${same.map(one => one.partition).join(', ')}: ${same[0].problem}`);
}

/** @param {Cluster} cluster */
export const problems = cluster => [...new Set([
  ...(cluster.foreign ?? []).map(({ name, cluster_id }) => `${name}: It belongs to another cluster, ${cluster_id}.`),
  ...cluster.members.flatMap(memberProblems),
  ...partitionProblems(cluster.partitions ?? []),
])];

/** @param {Cluster} cluster @returns {{ tone: Tone, label: string, detail: string }} */
export function health(cluster) {
  const { leader, partitions = [] } = cluster;
  const leaderless = partitions.filter(partition => !partition.leader).length;
  const lost = leaderless
    ? `No leader for ${leaderless} of ${plural(partitions.length, 'partition')}: their keys are unavailable. ` : '';
  if (!leader) {
    const detail = `${lost}Writes fail and data may be stale until a majority of the servers can reach each other.`;
    return { tone: 'bad', label: 'No quorum', detail };
  }
  if (leaderless) {
    const label = leaderless === partitions.length ? 'Keys unavailable' : 'Partly unavailable';
    return { tone: 'bad', label, detail: `${lost}Restart their servers.` };
  }
  const refused = statusOf(cluster, cluster.name)?.writes_refused;
  if (refused) return { tone: 'bad', label: 'Writes refused', detail: refused };
  const stalled = cluster.members.filter(({ status }) => isStalled(status)).map(({ name }) => name);
  if (stalled.length) return { tone: 'warn', label: 'Disk stalled', detail: `On ${stalled.join(', ')}` };
  const found = problems(cluster).length;
  return found ? { tone: 'warn', label: 'Degraded', detail: plural(found, 'problem') }
    : { tone: 'good', label: 'Healthy', detail: 'No problems' };
}
