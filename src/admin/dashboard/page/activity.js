// What all nodes do: their errors, their stalls, one slow log, and on request the hottest and the largest keys.

import { Query } from "./api.js";
import { h } from "./dom.js";
import { address, bytes, count, exact, localTime, microseconds } from "./format.js";
import { commandLine, hint, keyName, kindBadge, linkById, loader, nodesOf, panel, problem, table } from "./parts.js";
import { SlowLog } from "./slow-log.js";

const SLOW_LOG_INTERVAL_S = 5;
const SLOW_ENTRIES_MAX = 200;
const STALLS_SHOWN = 50;
const KEYS_SHOWN = 20;

/**
 * Returns what `items` finds in the answers of all nodes, each with the id of its node, the highest `rank` first.
 * @template A, T
 * @param {Query<NodePart<A>[]>} query
 * @param {(answer: A) => T[]} items
 * @param {(item: T) => number} rank
 */
function merged(query, items, rank) {
  const all = (query.value ?? []).flatMap(({ node, answer }) =>
    (answer ? items(answer) : []).map((item) => ({ ...item, node })),
  );
  return all.sort((one, other) => rank(other) - rank(one));
}

/** @param {Query<NodePart<unknown>[]>} query */
const problems = ({ error, value }) => [error, ...(value ?? []).map((part) => part.problem ?? "")].map(problem);

/**
 * Says why a log of all nodes shows no entry. It is called empty only if every node has answered.
 * @param {Query<NodePart<SlowEntry[]>[]>} query
 * @param {string} empty
 */
function noEntries({ error, value }, empty) {
  if (!value) return !error && hint("Loading…");
  if (value.length === 0) return hint("These nodes keep no such log.");
  return !error && value.every((part) => part.answer) && hint(empty);
}

export class ActivityPage {
  /** @type {Query<NodePart<SlowEntry[]>[]>} */
  #stalls = new Query("GET", "stalls");
  /** @type {SlowLog<NodePart<SlowEntry[]>[]>} */
  #slowLog = new SlowLog("slow-log");
  /** @type {Query<NodePart<HottestKeys>[]>} */
  #hottest = new Query("POST", "hottest-keys");
  /** @type {Query<NodePart<LargestKeys>[]>} */
  #largest = new Query("POST", "largest-keys");

  refresh() {
    this.#stalls.loadEvery(SLOW_LOG_INTERVAL_S);
    this.#slowLog.query.loadEvery(SLOW_LOG_INTERVAL_S);
  }

  /** @param {State} state */
  view(state) {
    return [
      h("div.title", { key: "activity" }, h("h1", {}, "Activity"), hint("Of all nodes")),
      h("div.pair", { key: "samples" }, this.#hottestKeys(state), this.#largestKeys(state)),
      this.#stallEntries(state),
      this.#slowEntries(state),
      errors(state.snapshot),
    ];
  }

  /** @param {State} state */
  #hottestKeys({ snapshot, allows_data }) {
    const query = this.#hottest;
    // A busy node ends its sample early, so only rates can be compared.
    const withRates = (/** @type {HottestKeys} */ { keys, seconds, is_estimate }) =>
      keys.map((key) => ({ ...key, is_estimate, perS: key.cpu_us / seconds }));
    const keys = merged(query, withRates, (key) => key.perS).slice(0, KEYS_SHOWN);
    const rows = keys.map((key) => [
      keyName(key, allows_data),
      `${key.is_estimate ? "about " : ""}${microseconds(Math.ceil(key.perS))}/s`,
      linkById(snapshot, key.node),
    ]);
    const about = query.value
      ? "The nodes that have answered saw no command with a key."
      : "Watches each node for up to one second, which slows it meanwhile.";
    const content = rows.length > 0 ? table("Hottest keys", ["Key", ">CPU time", "Node"], rows) : hint(about);
    return panel("hottest", "Hottest keys", loader("Sample", query), problems(query), content);
  }

  /** @param {State} state */
  #largestKeys({ snapshot, allows_data }) {
    const query = this.#largest;
    const keys = merged(
      query,
      (answer) => answer.keys,
      (key) => key.memory_bytes,
    ).slice(0, KEYS_SHOWN);
    const rows = keys.map((key) => [
      keyName(key, allows_data),
      kindBadge(key.kind),
      bytes(key.memory_bytes),
      linkById(snapshot, key.node),
    ]);
    const total = (/** @type {"sampled" | "total"} */ figure) =>
      query.value?.reduce((sum, part) => sum + (part.answer?.[figure] ?? 0), 0) ?? 0;
    const about = query.value
      ? `Measured ${exact(total("sampled"))} of ${count(total("total"), "key")}.`
      : "Measures up to 50,000 keys of each primary, for up to three seconds.";
    const content = rows.length > 0 && table("Largest keys", ["Key", "Type", ">Memory", "Node"], rows);
    return panel("largest", "Largest keys", loader("Sample", query), problems(query), hint(about), content);
  }

  /** @param {State} state */
  #stallEntries({ snapshot }) {
    const query = this.#stalls;
    const entries = merged(
      query,
      (answer) => answer,
      (entry) => entry.duration_us,
    ).slice(0, STALLS_SHOWN);
    const rows = entries.map(({ words: [cause, core, ...subject], ...entry }) => [
      localTime(entry.time_s),
      microseconds(entry.duration_us),
      cause,
      commandLine(subject),
      entry.client_name || entry.client_address,
      linkById(snapshot, entry.node),
      core,
    ]);
    const content =
      rows.length > 0
        ? table("Stalls", ["Time", ">Duration", "Cause", "What", "Client", "Node", "Core"], rows)
        : noEntries(query, "No stall is recorded.");
    return panel("stalls", "Stalls", hint("The longest first"), problems(query), content);
  }

  /** @param {State} state */
  #slowEntries(state) {
    const { query } = this.#slowLog;
    const entries = merged(
      query,
      (answer) => answer,
      (entry) => entry.time_s,
    ).slice(0, SLOW_ENTRIES_MAX);
    const rows = entries.map((entry) => [
      localTime(entry.time_s),
      microseconds(entry.duration_us),
      commandLine(entry.words),
      entry.client_name || entry.client_address,
      linkById(state.snapshot, entry.node),
    ]);
    const content =
      rows.length > 0
        ? table("Slow log", ["Time", ">Duration", "Command", "Client", "Node"], rows)
        : noEntries(query, "No command has taken longer than slowlog-log-slower-than.");
    return panel("slow-log", "Slow log", this.#slowLog.control(state), problems(query), content);
  }
}

/** @param {Snapshot} snapshot */
function errors(snapshot) {
  /** @type {Map<string, { total: number, most: number, node: string }>} */
  const byCode = new Map();
  for (const node of snapshot.shards.flatMap(nodesOf)) {
    for (const [code, replies] of node.stats?.failures.errors ?? []) {
      const known = byCode.get(code) ?? { total: 0, most: 0, node: "" };
      byCode.set(code, {
        ...known,
        total: known.total + replies,
        ...(replies > known.most && { most: replies, node: address(node) }),
      });
    }
  }
  const sorted = [...byCode].sort(([, one], [, other]) => other.total - one.total);
  const rows = sorted.map(([code, { total, node }]) => [h("code", {}, code), exact(total), node]);
  const content =
    rows.length > 0 ? table("Errors", ["Error", ">Replies", "Mostly from"], rows) : hint("There have been none.");
  return panel("errors", "Errors", hint("Since the statistics were reset, without redirections"), content);
}
