// The JSON of the API, for the type checker. `monitor/model.rs`, `inspect.rs` and `sample.rs` describe the fields.

interface State {
  snapshot: Snapshot;
  history: Point[];
  second: number;
  allows_changes: boolean;
  change: Progress | null;
}

interface Snapshot {
  entry: string;
  is_cluster: boolean;
  shards: Shard[];
  unassigned: SlotRange[];
  moves: Move[];
  findings: Finding[];
  load: Load;
  keys: number;
  clients: number;
}

interface Shard {
  primary: Server;
  replicas: Server[];
  slots: SlotRange[];
}

interface SlotRange {
  first: number;
  last: number;
}

/** A node. The DOM has taken that name. */
interface Server {
  id: string;
  host: string;
  port: number;
  is_replica: boolean;
  status: "up" | "loading" | "connecting" | "unreachable" | "suspected" | "failed";
  problem: string | null;
  stats: Stats | null;
  replication: Replication | null;
}

interface Stats {
  server: string;
  uptime_s: number;
  keys: number;
  clients: number;
  memory_max_bytes: number;
  memory_policy: string;
  resident_bytes: number;
  cpu_percent: number | null;
  load: Load;
  cores: Core[];
}

interface Load {
  requests_per_s: number | null;
  command_us: number | null;
  ping_us: number | null;
  memory_bytes: number | null;
  hit_ratio: number | null;
  evictions_per_s: number | null;
}

interface Core {
  busy_percent: number;
  slots: number;
  keys: number;
  clients: number;
  memory_bytes: number;
}

interface Replication {
  is_link_up: boolean;
  is_syncing: boolean;
  lag_bytes: number | null;
  lag_s: number | null;
}

interface Move {
  from: string;
  to: string;
  slots: SlotRange[];
  is_open: boolean;
  phase: string;
  keys_moved: number | null;
  keys_total: number | null;
}

interface Finding {
  severity: "critical" | "warning" | "note";
  title: string;
  advice: string;
  command: string;
}

interface Point {
  second: number;
  load: Load;
}

interface Progress {
  number: number;
  title: string;
  is_running: boolean;
  error: string | null;
  done: number | null;
  detail: string;
  lines: string[];
}

interface SlotHeat {
  keys: (number | null)[];
  cpu_us: (number | null)[];
}

interface SlowEntry {
  time_s: number;
  duration_us: number;
  words: string[];
  client_address: string;
  client_name: string;
}

interface ClientList {
  count: number;
  largest: {
    address: string;
    name: string;
    user: string;
    last_command: string;
    age_s: number;
    idle_s: number;
    memory_bytes: number;
  }[];
}

interface LargestKeys {
  sampled: number;
  total: number;
  keys: { name: string; database: number; kind: string; memory_bytes: number }[];
}

interface HottestKeys {
  commands: number;
  keys: { name: string; database: number; commands: number }[];
}

/** What `h` in dom.js returns: the description of an element. */
interface View {
  tag: string;
  props: Props;
  children: (View | string)[];
}

interface Props {
  /** An element is kept only while its key stays the same. */
  key?: string | number;
  style?: Record<string, string>;
  on?: { [Name in keyof HTMLElementEventMap]?: (event: HTMLElementEventMap[Name]) => void };
  /** Called with the element after each update. */
  after?: (element: Element) => void;
  /** All other names are attributes. `false` and `null` leave them out. */
  [attribute: string]: unknown;
}

type Child = View | string | null | undefined | false | Child[];
