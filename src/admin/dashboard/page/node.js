// The view of one node: its charts, cores, slots, slow log, clients, and on request its largest and hottest keys.

import { Query } from "./api.js";
import { confirmRemoval } from "./changes.js";
import { charts } from "./charts.js";
import { h } from "./dom.js";
import {
  address,
  amount,
  bytes,
  count,
  duration,
  exact,
  localTime,
  microseconds,
  percent,
  ranges,
  roleOf,
} from "./format.js";
import { heatMap } from "./heat.js";
import {
  bar,
  button,
  commandLine,
  hint,
  keyName,
  kindBadge,
  lag,
  loader,
  nodeLink,
  nodesOf,
  panel,
  problem,
  statusBadge,
  table,
} from "./parts.js";
import { SlowLog } from "./slow-log.js";

const SLOTS_INTERVAL_S = 10;
const SLOW_LOG_INTERVAL_S = 3;

/** What the page has asked about one node. */
export class NodePage {
  /** @param {string} id */
  constructor(id) {
    this.id = id;
    /** @type {Query<SlotHeat>} */
    this.slots = new Query("GET", `slots/${id}`);
    /** @type {SlowLog<SlowEntry[]>} */
    this.slowLog = new SlowLog(`slow-log/${id}`);
    /** @type {Query<ClientList>} */
    this.clients = new Query("GET", `clients/${id}`);
    /** @type {Query<LargestKeys>} */
    this.largest = new Query("POST", `largest-keys/${id}`);
    /** @type {Query<HottestKeys>} */
    this.hottest = new Query("POST", `hottest-keys/${id}`);
  }

  /**
   * Repeats the questions that are due. The list of clients is costly for the node, and is fetched once.
   * @param {Snapshot} snapshot
   */
  refresh(snapshot) {
    if (!snapshot.shards.flatMap(nodesOf).some((node) => node.id === this.id && node.stats)) return;
    if (snapshot.is_cluster) this.slots.loadEvery(SLOTS_INTERVAL_S);
    this.slowLog.query.loadEvery(SLOW_LOG_INTERVAL_S);
    this.clients.loadEvery(Infinity);
  }

  /**
   * @param {State} state
   * @param {Point[]} history
   * @returns {Child}
   */
  view(state, history) {
    const { snapshot, allows_data, allows_changes } = state;
    const back = h("a.back", { key: "back", href: "#" }, "← All nodes");
    const shard = snapshot.shards.find((shard) => nodesOf(shard).some((node) => node.id === this.id));
    const node = shard && nodesOf(shard).find((node) => node.id === this.id);
    if (!shard || !node) return [back, h("div.title", {}, h("h1", {}, "This node is not known"))];
    const { stats } = node;
    const role = hint(roleOf(node));
    const canRemove = allows_changes && snapshot.is_cluster && (node.is_replica || shard.slots.length === 0);
    const removal = canRemove && button("Remove…", () => confirmRemoval(node), { id: "remove-node" });
    return [
      back,
      h("div.title", { key: "title" }, h("h1", {}, address(node)), role, statusBadge(node), removal),
      problem(node.problem ?? ""),
      node.verdict && verdict(node.verdict, node.is_replica),
      facts(node, shard, snapshot.is_cluster),
      charts(history, stats?.load),
      stats && [
        stats.failures.guards.length > 0 && guards(stats.failures.guards),
        stats.cores.length > 0 && cores(stats.cores),
        snapshot.is_cluster && heatMap(this.slots),
        h("div.pair", { key: "keys" }, largestKeys(this.largest, allows_data), hottestKeys(this.hottest, allows_data)),
        slowLog(this.slowLog, state),
        clients(this.clients),
      ],
    ];
  }
}

/**
 * @param {Verdict} verdict
 * @param {boolean} isReplica
 */
function verdict({ answers: { reads, writes, promotion }, is_inferred }, isReplica) {
  const item = (/** @type {Answer} */ { impact, text }) => {
    const state = { outage: "critical", delay: "warning", intended: "note", none: "up" }[impact ?? "none"];
    return h("li.node-link", {}, h(`span.dot.${state}`, {}), `It ${text}`);
  };
  return h(
    "ul.facts.panel",
    { key: "verdict", id: "verdict", "aria-label": "Verdict" },
    (isReplica ? [reads, writes, promotion] : [reads, writes]).map(item),
    is_inferred && h("li", {}, hint("Inferred from INFO: this server does not say it.")),
  );
}

/**
 * @param {Server} node
 * @param {Shard} shard
 * @param {boolean} isCluster
 */
function facts(node, shard, isCluster) {
  const { stats, replication } = node;
  const others = node === shard.primary ? shard.replicas : [shard.primary];
  const set = node.sync?.version ? node.sync : null;
  const member = (/** @type {string} */ id) => {
    const known = nodesOf(shard).find((other) => other.id === id);
    return known ? nodeLink(known) : h("code", { title: id }, id.slice(0, 12));
  };
  const accounts = stats?.memory_accounts;
  const budget = accounts?.work_max_bytes ? `, budget ${bytes(accounts.work_max_bytes)}` : "";
  const sync = replication?.full_sync;
  const spilled = sync?.spilled_bytes ? `, ${bytes(sync.spilled_bytes)} of it on disk` : "";
  /** @type {[string, Child][]} */
  const rows = [
    ["Server", stats?.server],
    ["Id", isCluster && h("code", { title: node.id }, node.id.slice(0, 12))],
    ["Up for", stats && duration(stats.uptime_s)],
    ["Slots", ranges(shard.slots)],
    ["Keys", stats && exact(stats.keys)],
    ["CPU", stats && percent(stats.cpu_percent === null ? null : Math.round(stats.cpu_percent) / 100)],
    ["Resident", stats && bytes(stats.resident_bytes)],
    ["Data", accounts && bytes(accounts.data_bytes)],
    ["Work memory", accounts && bytes(accounts.work_bytes) + budget],
    [
      "maxmemory",
      stats && (stats.memory_max_bytes ? `${bytes(stats.memory_max_bytes)}, ${stats.memory_policy}` : "none"),
    ],
    [node === shard.primary ? "Replicas" : "Primary", others.length > 0 && others.map(nodeLink)],
    ["Replication", replication && lag(replication)],
    ["Buffered writes", sync && sync.buffered_bytes > 0 && bytes(sync.buffered_bytes) + spilled],
    ["In-sync set", set && [set.members.map(member), hint(`version ${set.version}`)]],
    ["Loses no write since", set && set.since_s > 0 && localTime(set.since_s)],
    ["Replies wait", set && microseconds(stats?.load.sync_wait_us ?? null)],
  ];
  const items = rows.map(([name, value]) => value && h("div", { key: name }, h("dt", {}, name), h("dd", {}, value)));
  return h("dl.facts.panel", { key: "facts" }, items);
}

/** @param {GuardActions[]} all */
function guards(all) {
  const withCode = (/** @type {string} */ text) =>
    text.split("`").map((part, at) => (at % 2 ? h("code", {}, part) : part));
  const rows = all.map(({ name, effect, cause, directive, remedy, count, delay_us, is_active }) => [
    h("code", {}, name),
    is_active ? h("strong", {}, `${effect} now`) : effect,
    exact(count),
    effect === "delays" && microseconds(delay_us),
    h("div.prose", {}, withCode(`${cause} ${remedy}`)),
    directive && h("code", {}, directive),
  ]);
  return panel(
    "guards",
    "Guards",
    hint("Why clients have waited, or were refused or closed"),
    table("Guards", ["Guard", "Effect", ">Times", ">All waits", "Cause and remedy", "Directive"], rows),
  );
}

/** @param {Core[]} all */
function cores(all) {
  const core = (
    /** @type {Core} */ { busy_percent, slots, keys, clients, memory_bytes },
    /** @type {number} */ number,
  ) =>
    h(
      "li",
      {},
      h("p", {}, h("strong", {}, `Core ${number}`), h("span", {}, `${Math.round(busy_percent)} %`)),
      bar(busy_percent / 100, `Load of core ${number}`),
      hint(`${count(slots, "slot")} · ${amount(keys)} keys · ${count(clients, "client")} · ${bytes(memory_bytes)}`),
    );
  return panel(
    "cores",
    "Cores",
    hint("Idle cores take over when the load needs them"),
    h("ul.cores", {}, all.map(core)),
  );
}

/**
 * @param {Query<LargestKeys>} query
 * @param {boolean} canOpen
 */
function largestKeys(query, canOpen) {
  const { value } = query;
  const rows = value?.keys.map((key) => [keyName(key, canOpen), kindBadge(key.kind), bytes(key.memory_bytes)]) ?? [];
  return panel(
    "largest",
    "Largest keys",
    loader("Sample", query),
    problem(query.error),
    hint(
      value
        ? `Measured ${exact(value.sampled)} of ${count(value.total, "key")}.`
        : "Measures up to 50,000 keys, for up to three seconds.",
    ),
    rows.length > 0 && table("Largest keys", ["Key", "Type", ">Memory"], rows),
  );
}

/**
 * @param {Query<HottestKeys>} query
 * @param {boolean} canOpen
 */
function hottestKeys(query, canOpen) {
  const { value } = query;
  const rows =
    value?.keys.map((key) => [
      keyName(key, canOpen),
      microseconds(Math.ceil(key.cpu_us)),
      percent(key.cpu_us / value.total_us),
    ]) ?? [];
  const seen = value?.is_estimate ? "Estimated from MONITOR." : "Measured by HOTKEYS.";
  return panel(
    "hottest",
    "Hottest keys",
    loader("Sample", query),
    problem(query.error),
    hint(value ? seen : "Watches the node for up to one second, which slows it meanwhile."),
    value && rows.length === 0 && hint("No command has named a key."),
    rows.length > 0 && table("Hottest keys", ["Key", ">CPU time", ">Share"], rows),
  );
}

/**
 * @param {SlowLog<SlowEntry[]>} log
 * @param {State} state
 */
function slowLog(log, state) {
  const { value, error } = log.query;
  const row = (/** @type {SlowEntry} */ entry) => [
    localTime(entry.time_s),
    microseconds(entry.duration_us),
    commandLine(entry.words),
    entry.client_name || entry.client_address,
  ];
  const content = value?.length
    ? table("Slow log", ["Time", ">Duration", "Command", "Client"], value.map(row))
    : !error && hint(value ? "No command has taken longer than slowlog-log-slower-than." : "Loading…");
  return panel("slow-log", "Slow log", log.control(state), problem(error), content);
}

/** @param {Query<ClientList>} query */
function clients(query) {
  const { value } = query;
  const rows = value?.largest.map((client) => [
    client.address,
    h("code", {}, client.name),
    client.user,
    client.last_command,
    duration(client.age_s),
    duration(client.idle_s),
    bytes(client.memory_bytes),
  ]);
  const isCut = value && value.count > value.largest.length;
  return panel(
    "clients",
    "Clients",
    [isCut && hint(`The ${value.largest.length} largest of ${exact(value.count)}`), loader("Refresh", query)],
    problem(query.error),
    rows && table("Clients", ["Address", "Name", "User", "Last command", ">Age", ">Idle", ">Memory"], rows),
  );
}
