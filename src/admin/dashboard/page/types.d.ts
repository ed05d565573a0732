// The JSON of the API, for the type checker. `monitor/model.rs`, `inspect.rs`, `sample.rs` and `data/` describe the fields.

interface State {
  snapshot: Snapshot;
  history: Point[];
  second: number;
  allows_data: boolean;
  allows_changes: boolean;
  change: Progress | null;
}

interface Snapshot {
  entry: string;
  is_cluster: boolean;
  group: Group | null;
  shards: Shard[];
  unassigned: SlotRange[];
  moves: Move[];
  findings: Finding[];
  load: Load;
  keys: number;
  clients: number;
}

interface Group {
  name: string;
  outage: string;
  has_formed: boolean;
  epoch: number;
  voters: number;
  voters_up: number;
  members: { host: string; port: number; is_primary: boolean; is_witness: boolean; is_up: boolean }[];
}

interface Shard {
  primary: Server;
  replicas: Server[];
  service: "full" | "reads" | "unknown" | "none";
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
  is_joining: boolean;
  status: "up" | "loading" | "busy" | "connecting" | "unreachable" | "suspected" | "failed";
  problem: string | null;
  verdict: Verdict | null;
  stats: Stats | null;
  replication: Replication | null;
  sync: SyncSet | null;
  compression: Compression | null;
}

interface Compression {
  is_on: boolean;
  values: number;
  saved_bytes: number;
  dictionaries_bytes: number;
  compression_us: number;
  decompression_us: number;
  training_us: number;
}

interface Verdict {
  answers: Record<"reads" | "writes" | "promotion", Answer>;
  is_inferred: boolean;
}

interface Answer {
  is_yes: boolean;
  reason: string | null;
  impact: "intended" | "outage" | "delay" | null;
  text: string;
}

interface Stats {
  server: string;
  uptime_s: number;
  keys: number;
  clients: number;
  memory_max_bytes: number;
  memory_accounts: { data_bytes: number; work_bytes: number; work_max_bytes: number } | null;
  memory_policy: string;
  resident_bytes: number;
  cpu_percent: number | null;
  load: Load;
  cores: Core[];
  failures: { errors: [code: string, replies: number][]; guards: GuardActions[] };
}

interface GuardActions {
  name: string;
  effect: string;
  cause: string;
  directive: string;
  remedy: string;
  count: number;
  delay_us: number;
  is_active: boolean;
}

interface SyncSet {
  pending_reason: string;
  version: number;
  members: string[];
  is_member: boolean;
  since_s: number;
}

interface Load {
  requests_per_s: number | null;
  command_us: number | null;
  ping_us: number | null;
  memory_bytes: number | null;
  hit_ratio: number | null;
  evictions_per_s: number | null;
  errors_per_s: number | null;
  network_bytes_per_s: number | null;
  sync_wait_us: number | null;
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
  full_sync: FullSync;
  lag_bytes: number | null;
  lag_s: number | null;
}

interface FullSync {
  received_bytes: number;
  total_bytes: number;
  loaded_percent: number | null;
  buffered_bytes: number;
  spilled_bytes: number;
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
  can_lose_data: boolean;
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
  is_estimate: boolean;
  total_us: number;
  seconds: number;
  keys: { name: string; database: number; cpu_us: number }[];
}

interface NodePart<T> {
  node: string;
  answer: T | null;
  problem: string | null;
}

interface KeyFacts {
  name: string;
  is_name_cut: boolean;
  kind: string;
  ttl_ms: number | null;
  memory_bytes: number | null;
  slot: number | null;
  node: string;
}

interface FoundKeys {
  keys: KeyFacts[];
  cursor: object | null;
  hidden: number;
  problems: string[];
}

interface KeyFilter {
  database: number;
  pattern: string;
  kind: string;
}

interface DeletedKeys {
  count: number;
  cursor: object | null;
  problems: string[];
}

interface KeyValue {
  key: KeyFacts;
  length: number | null;
  is_text: boolean;
  rows: ValueRow[];
  next: string | null;
  plot: PlotBucket[];
  details: Details[];
  problem: string | null;
}

interface Details {
  title: string;
  heads: string[];
  rows: DetailsCell[][];
  total: number;
}

type DetailsCell =
  | { kind: "text"; value: ValueText }
  | { kind: "key" | "number"; value: string }
  | { kind: "milliseconds"; value: number }
  | { kind: "missing" };

interface PlotBucket {
  time: number;
  lowest: number;
  mean: number;
  highest: number;
}

interface ValueRow {
  name: ValueText;
  values: ValueText[];
  step: string | number | null;
}

interface ValueText {
  text: string;
  is_escaped: boolean;
  cut_from: number | null;
}

interface MemoryUsage {
  groups: MemoryGroup[];
  memory_bytes: number;
  sampled: number;
  hidden: number;
  total: number;
  cursors: object[];
  problems: string[];
}

interface MemoryGroup {
  path: (string | null)[];
  separators: string;
  kind: string;
  keys: number;
  memory_bytes: number;
  saved_bytes: number;
}

interface Savings {
  total: number;
  sampled: number;
  values: number;
  values_min: number;
  saved_bytes: number | null;
  groups: MemoryGroup[];
  problems: string[];
}

interface SearchIndex {
  name: string;
  facts: {
    key_type: string;
    prefixes: string[];
    documents: number | null;
    memory_bytes: number | null;
    indexed_share: number | null;
    failures: number | null;
    last_failure: [key: string, reason: string] | null;
    fields: { name: string; path: string; kind: string }[];
  } | null;
  problem: string | null;
}

interface SearchResults {
  total: number;
  offset: number;
  previous: number | null;
  next: number | null;
  columns: string[];
  left_out: string[];
  rows: { key: string; cells: (string | null)[] }[];
}

interface ConsoleOutcome {
  kind: "reply" | "error" | "refused" | "confirm";
  text: string;
  node: string | null;
}

interface CommandHelp {
  name: string;
  syntax: string;
  summary: string;
  complexity: string;
}

/** One view of the page. */
interface Page {
  view(state: State, history: Point[]): Child;
  /** Is called after each poll. */
  refresh?(snapshot: Snapshot): void;
  /** Stops work that would go on unseen. */
  close?(): void;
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
