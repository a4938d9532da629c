// The cluster view: members, partitions, storage and tokens.

import { h } from '../core/dom.js';
import { state } from '../core/state.js';
import { fromCluster } from '../ui/live.js';
import { card } from '../ui/widgets.js';
import { backups } from './backups.js';
import { members } from './members.js';
import { partitions } from './partitions.js';
import { tokens } from './tokens.js';

/** @param {AbortSignal} signal @returns {View} */
export const clusterView = signal => ({
  nodes: [
    h('h1', {}, 'Cluster and access'),
    card('Members', fromCluster(signal, members)),
    fromCluster(signal, partitions),
    card('Backups', fromCluster(signal, backups)),
    ...state.cluster?.operations_only ? [] : [tokens(signal)],
  ],
});
