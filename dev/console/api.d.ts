// The parts of the HTTP API's responses that the console uses.

interface Status {
  id: string; role: string; term: number; level?: number; failure_tolerance?: number | null;
  problem?: string; waiting_for?: string; writes_refused?: string; diverged?: { server: string }[];
  last_log_index?: number; applied_log_index?: number;
  members?: { name: string; id: string; address: string; voter: boolean }[];
  peers?: { address: string; connected: boolean; round_trip_us: number | null }[];
  stalled?: boolean; stalled_partitions?: number[]; host_pause_ms?: number; zone?: string;
  snapshot_transfers?: { server: string; group: string | null; sent_bytes: number; total_bytes: number }[];
  fsync?: { mean_us: number; recent_us?: number; pending_us?: number };
  disk?: { free_bytes: number; total_bytes: number };
  quota?: { bytes: number; used_bytes: number } | null; out_of_space?: boolean;
  storage?: { keys: number; data_bytes: number; disk_bytes: number };
  certificates?: { expires_ms: number }[];
}
interface Connection { id: string; name?: string; address: string; token?: string; group?: string; since_ms: number }
interface Member { name: string; url: string | null; reachable: boolean; version?: string; status?: Status }
interface Partition {
  partition: number; from: unknown; to: unknown; leader: string | null; keys: number; bytes?: number; pinned: boolean;
  servers: string[]; joining: string[]; leaving: string[]; problems: { server: string; problem: string }[];
}
interface Split {
  partition: number; key: unknown; phase: string; copied_bytes: number; total_bytes: number; problem: string | null;
}
interface Zones { survives: boolean; voters: { name: string; zone: string | null }[]; advice: string | null }
interface Cluster {
  name: string; leader: string | null; version: string; members: Member[]; operations_only?: boolean;
  foreign?: { name: string; cluster_id: string }[]; join_flags?: string[]; zones?: Zones; last_backup_ms?: number;
  partitions?: Partition[]; draining?: string[]; split?: Split; unsplittable?: { partition: number; reason: string }[];
}
interface ServerEvent { time_ms: number; text: string }
type Measure = 'applied' | 'reads' | 'writes' | 'read_ms' | 'write_ms' | 'sync_ms' | 'term';
type Trends = Record<Measure, (number | null)[]> & { time_ms: number[] };

type Grant = `${'read' | 'write'}${'' | '_keys' | '_edn'}` | 'data' | 'locks' | 'lock_prefixes'
  | `${'' | 'query_' | 'submit_'}groups`
  | `${'' | 'produce_' | 'consume_' | 'administer_'}${'queues' | 'logs'}`;
interface Token extends Partial<Record<Grant, string[]>> {
  name: string | null; admin: boolean; allows?: string[]; warnings?: string[];
}
interface Identity extends Token { anonymous: boolean; typed: boolean; roots_edn?: string[] }

interface Payload { value?: string; base64?: string; edn?: string; undecodable?: string }
interface Expiry { revision?: number; ttl_ms?: number; expires_at?: string; ephemeral?: boolean }
interface Listed { key?: string; key_base64?: string; prefix?: string; prefix_base64?: string }
interface KeyPage {
  keys: (Listed & Expiry & Payload & { revision: number; writable?: boolean })[];
  prefixes: Listed[];
  next?: string;
}

interface Catalog<Item> { details: Item[]; next?: string }
interface Sized { name: string; count: number; bytes: number; capped?: boolean; writable?: boolean; missing?: boolean }
type Attention = 'failing' | 'no_worker' | 'held_too_long' | 'stalled' | 'dead_letters' | 'paused';
interface Queue extends Sized {
  retrying: number; oldest_held_age_ms?: number; attention: Attention[];
  ready: number; delayed: number; held: number; dead: number; oldest_age_ms?: number;
  blocked?: number; successors?: number; completed?: number; failed?: number; concurrency?: number; paused?: boolean;
  workers: number; processes: { server: string; threads: number }[]; dead_edn?: string; source_edn?: string;
}
interface Job extends Payload {
  id?: string; ref?: string; state: 'ready' | 'delayed' | 'blocked' | 'held'; attempts: number;
  at?: string; due_in_ms?: number; key?: string; key_edn?: string; successor?: boolean;
  error?: string; failed_at?: string; crashed?: boolean; holder?: string; held_since?: string;
}
interface Letter extends Job { queue?: string; reason?: string; stack_trace?: string; job?: Job }
interface Schedule extends Payload {
  id?: string; ref?: string; next?: string; cron?: string; zone?: string; every_ms?: number;
  skip_if_unfinished?: boolean;
}
interface Log extends Sized { readers: number; lag: number }
interface Reader { name?: string; edn?: string; behind: number; offset: number }
interface Contender {
  token: number; server?: string; holder?: string; since?: string; note?: string; note_edn?: string;
}
interface LockState { name: string; holders: Contender[]; waiters: Contender[]; waiting: number }

/** By path. Those without an underscore follow the path of a queue or log. */
interface Responses {
  '_partitions/split': { differences: string[]; exists: boolean };
  _cluster: Cluster;
  _whoami: Identity;
  _explain: { events: ServerEvent[] };
  _clients: { clients: (Connection & { server: string })[]; connected: number; unreachable: string[] };
  _trends: Trends;
  _tokens: { tokens: Token[] };
  _keys: KeyPage;
  _queues: Catalog<Queue>;
  _logs: Catalog<Log>;
  _locks: Catalog<LockState>;
  '/stats': Queue & Log;
  '/job': Job;
  '/jobs': { jobs: Job[]; next?: string };
  '/dead': { jobs: Letter[]; next?: string };
  '/schedules': { schedules: Schedule[]; next?: string };
  '/readers': { readers: Reader[] };
  '': { entries: (Payload & { id: string })[]; next: string };
}
