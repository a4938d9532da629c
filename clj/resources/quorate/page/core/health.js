// Derives the cluster's health from `/_cluster`. Pure.

import { plural, shorten, size } from './format.js';

// Using more than this counts as a problem.
export const diskShareMax = 0.9;
export const quotaShareMax = 0.8;

const causesMax = 2;
const causeLengthMax = 70;

/** @param {Cluster} cluster @param {string | null} server */
export const statusOf = (cluster, server) => cluster.members.find(({ name }) => name === server)?.status;

/**
 * The leader of the others, if they have removed the answering server. No one tells that server, so it sees no leader
 * itself. A leader of an earlier term may predate its joining.
 * @param {Cluster} cluster
 */
function leaderWithout(cluster) {
  const own = statusOf(cluster, cluster.name);
  if (!own?.members?.length) return undefined;
  return cluster.members.find(({ status }) => status?.role === 'leader' && status !== own && status.term >= own.term
    && status.members?.every(({ id }) => id !== own.id));
}

/** Whether the answering server was removed. @param {Cluster} cluster */
export const isRemoved = cluster => !!leaderWithout(cluster);

/** @param {Cluster} cluster */
export const leaderOf = cluster => leaderWithout(cluster)?.name ?? cluster.leader;

/** The membership as the answering server knows it, unless that is outdated. @param {Cluster} cluster */
export const membership = cluster => statusOf(cluster, leaderWithout(cluster)?.name ?? cluster.name)?.members ?? [];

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

/** @param {Cluster} cluster @param {Member} member @returns {Problem[]} */
function memberProblems(cluster, { name, reachable, status }) {
  const { problem, waiting_for: waiting, out_of_space: full, quota, disk, diverged = [] } = status ?? {};
  const share = quota ? quota.used_bytes / quota.bytes : 0;
  const { free_bytes: free = 0, total_bytes: total = 0 } = disk ?? {};
  /** @param {string} cause @param {string} text @param {string} server */
  const one = (cause, text, server = name) => ({ server, cause, text });
  const found = [
    !reachable && one('Unreachable', `Unreachable; restart ${leaderOf(cluster) ? 'or replace ' : ''}it.`),
    problem && one(full ? 'Out of space' : firstSentence(problem), problem),
    waiting && one('Waiting to join', waiting),
    !full && share > quotaShareMax && one('Quota nearly reached',
      `Its data takes ${Math.floor(100 * share)}% of its quota of ${size(quota?.bytes)}; delete data or raise it.`),
    total - free > total * diskShareMax
      && one('Disk nearly full', `Its disk has only ${size(free)} of ${size(total)} left; free some space.`),
    ...diverged.map(({ server }) =>
      one('Diverged', "Its state differs from the majority's; replace its data.", server)),
  ];
  return found.flatMap(each => each || []);
}

/** @param {string} text */
const firstSentence = text => shorten(text.split(/[.;:](?: |$)/)[0], causeLengthMax);

/** Each problem of a server once, however many partitions have it. @param {Partition[]} partitions */
function partitionProblems(partitions) {
  const all = partitions.flatMap(({ partition, problems }) => problems.map(one => ({ ...one, partition })));
  return [...Map.groupBy(all, ({ server, problem }) => `${server} ${problem}`).values()].map(same => {
    const [{ server, problem }] = same;
    const where = `, partition ${same.map(one => one.partition).join(', ')}`;
    return { server, where, cause: firstSentence(problem), text: problem };
  });
}

/** @param {Cluster} cluster @returns {Problem[]} */
const allProblems = cluster => [
  ...(cluster.foreign ?? []).map(({ name, cluster_id }) =>
    ({ server: name, cause: 'In another cluster', text: `It belongs to another cluster, ${cluster_id}.` })),
  // An unreachable server is usually the cause of the others' problems.
  ...cluster.members.toSorted((a, b) => Number(a.reachable) - Number(b.reachable))
    .flatMap(member => memberProblems(cluster, member)),
  ...partitionProblems(cluster.partitions ?? []),
];

/** @param {Problem[]} same */
const serversOf = same => [...new Set(same.map(({ server }) => server))].sort().join(', ');

/** One line for each problem, however many servers have it. @param {Cluster} cluster */
export const problems = cluster => [...Map.groupBy(allProblems(cluster), one => `${one.where} ${one.text}`).values()]
  .map(same => `${serversOf(same)}${same[0].where ?? ''}: ${same[0].text}`);

/** The first causes in a few words, each with its servers. @param {Problem[]} found */
function causes(found) {
  const all = [...Map.groupBy(found, ({ cause }) => cause)].map(([cause, same]) => `${cause} (${serversOf(same)})`);
  return [...all.slice(0, causesMax), ...all.length > causesMax ? [`${all.length - causesMax} more`] : []].join('; ');
}

/** Whether too few servers have room for writes to some keys. @param {Cluster} cluster */
function lacksRoom(cluster) {
  const roomy = { ...cluster, members: cluster.members.filter(({ status }) => !status?.out_of_space) };
  return [voters(cluster), ...(cluster.partitions ?? []).map(({ servers }) => servers)]
    .some(servers => margin(roomy, servers) < 0 && servers.some(server => statusOf(cluster, server)?.out_of_space));
}

/** @param {Cluster} cluster @returns {{ tone: Tone, label: string, detail: string }} */
export function health(cluster) {
  const { leader, partitions = [] } = cluster;
  if (isRemoved(cluster)) {
    const detail = `This server was removed from the cluster, which goes on with ${leaderOf(cluster)} as its leader.`;
    return { tone: 'bad', label: 'Server removed', detail };
  }
  const leaderless = partitions.filter(partition => !partition.leader).length;
  const lost = leaderless
    ? `No leader for ${leaderless} of ${plural(partitions.length, 'partition')}: their keys are unavailable. ` : '';
  if (!leader) {
    const detail = `${lost}Writes fail and data may be stale until a majority of the servers can reach each other. `
      + 'If a majority is lost for good, see the runbook for "quorate recover".';
    return { tone: 'bad', label: 'No quorum', detail };
  }
  if (leaderless) {
    const label = leaderless === partitions.length ? 'Keys unavailable' : 'Partly unavailable';
    return { tone: 'bad', label, detail: `${lost}Restart their servers.` };
  }
  const refused = statusOf(cluster, cluster.name)?.writes_refused;
  if (refused) return { tone: 'bad', label: 'Writes refused', detail: refused };
  if (lacksRoom(cluster)) {
    const detail = 'Writes that add data are refused. Delete data, raise the quota or enlarge the disks.';
    return { tone: 'bad', label: 'Out of space', detail };
  }
  const stalled = cluster.members.filter(({ status }) => isStalled(status)).map(({ name }) => name);
  if (stalled.length) return { tone: 'warn', label: 'Disk stalled', detail: `On ${stalled.join(', ')}` };
  const found = allProblems(cluster);
  return found.length ? { tone: 'warn', label: 'Degraded', detail: causes(found) }
    : { tone: 'good', label: 'Healthy', detail: 'No problems' };
}
