// The view of the whole cluster: charts, findings, the map of slots, moves, and a card for each shard.

import { confirmAddition, confirmFailover, confirmRebalance, confirmSlots } from "./changes.js";
import { charts } from "./charts.js";
import { h, redraw } from "./dom.js";
import {
  address,
  amount,
  bytes,
  count,
  exact,
  microseconds,
  ranges,
  rate,
  roleOf,
  SLOTS_COUNT,
  slotsCount,
} from "./format.js";
import { bar, button, hint, lag, nodeLink, nodesOf, panel, statusBadge } from "./parts.js";

const FINDINGS_AT_FIRST = 3;
/** With more shards, there is a filter. */
const FEW_SHARDS = 8;
const COLOURS = 8;

let showsAllFindings = false;
let filter = "";

/**
 * @param {State} state
 * @param {Point[]} history
 * @returns {Child}
 */
export function overview(state, history) {
  const { snapshot } = state;
  const nodes = snapshot.shards.flatMap(nodesOf);
  const facts = [count(nodes.length, "node"), count(snapshot.keys, "key"), count(snapshot.clients, "client")];
  const { group } = snapshot;
  if (group) {
    const witnesses = group.members.filter((member) => member.is_witness).map(({ host, port }) => `${host}:${port}`);
    facts.push(`${group.voters_up} of ${count(group.voters, "voter")} up`, `epoch ${group.epoch}`);
    facts.push(...witnesses.map((witness) => `witness ${witness}`));
  }
  const title = group ? `Group ${group.name}` : snapshot.is_cluster ? "Cluster" : "Standalone";
  return [
    h("div.title", { key: "overview" }, h("h1", {}, title), hint(facts.join(" · "))),
    charts(history, snapshot.load),
    snapshot.findings.length > 0 && findings(snapshot.findings),
    shards(state),
  ];
}

/** @param {Finding[]} all */
function findings(all) {
  const toggle = () => {
    showsAllFindings = !showsAllFindings;
    redraw();
  };
  const more =
    all.length > FINDINGS_AT_FIRST && button(showsAllFindings ? "Show fewer" : `Show all ${all.length}`, toggle);
  const item = (/** @type {Finding} */ { severity, title, advice, command, can_lose_data }) =>
    h(
      "li.finding",
      {},
      h(`span.badge.${severity}`, {}, severity),
      h(
        "div",
        {},
        h("p", {}, h("strong", {}, `${title}. `), advice),
        h("code.command", {}, command),
        can_lose_data && h("span.badge.critical.risk", {}, "can lose data"),
      ),
    );
  return panel(
    "findings",
    "Findings",
    more,
    h("ul", {}, all.slice(0, showsAllFindings ? all.length : FINDINGS_AT_FIRST).map(item)),
  );
}

/** @param {State} state */
function shards({ snapshot, allows_changes }) {
  const canChange = allows_changes && snapshot.is_cluster;
  const canFailOver = canChange || (allows_changes && snapshot.group !== null);
  const hasFilter = snapshot.shards.length > FEW_SHARDS;
  const input = (/** @type {Event} */ event) => {
    filter = /** @type {HTMLInputElement} */ (event.target).value;
    redraw();
  };
  const label = "Address, id, slot or status";
  const controls = [
    hasFilter && h("input", { type: "search", value: filter, placeholder: label, "aria-label": label, on: { input } }),
    canChange && [
      button("Add a node…", () => confirmAddition(snapshot), { id: "add-node" }),
      button("Move slots…", () => confirmSlots(snapshot), { id: "move-slots" }),
      button("Rebalance…", () => confirmRebalance(snapshot), { id: "rebalance" }),
    ],
  ];
  const cards = snapshot.shards.flatMap((shard, number) =>
    !hasFilter || matches(shard, filter.trim().toLowerCase()) ? shardCard(shard, number, snapshot, canFailOver) : [],
  );
  return panel(
    "shards",
    snapshot.is_cluster ? "Shards" : "Nodes",
    controls,
    snapshot.is_cluster && slotMap(snapshot),
    snapshot.moves.length > 0 && h("ul", { key: "moves", id: "moves" }, snapshot.moves.map(move)),
    cards.length > 0 ? h("div.shards", { key: "cards" }, cards) : hint("No shard matches."),
  );
}

/**
 * @param {Shard} shard
 * @param {string} text In lower case.
 */
function matches(shard, text) {
  const hasSlot = /^\d+$/.test(text) && shard.slots.some(({ first, last }) => first <= +text && +text <= last);
  const fits = (/** @type {Server} */ node) =>
    address(node).includes(text) || node.id.startsWith(text) || node.status === text;
  return hasSlot || nodesOf(shard).some(fits);
}

/**
 * A shard has a colour of its own only while it is known to serve everything.
 * @param {Shard} shard
 * @param {number} number Its place.
 */
function colour({ service }, number) {
  const own = `var(--series-${number % COLOURS})`;
  return { full: own, reads: "var(--warn)", unknown: "var(--muted)", none: "var(--bad)" }[service];
}

/** @param {Snapshot} snapshot */
function slotMap(snapshot) {
  // One path for each owner, since a cluster can have thousands of ranges.
  const shape = (/** @type {SlotRange[]} */ slots) =>
    slots.map(({ first, last }) => `M${first},0H${last + 1}V1H${first}Z`).join("");
  const owned = snapshot.shards.map((shard, number) =>
    h("path", {
      d: shape(shard.slots),
      style: { fill: colour(shard, number) },
    }),
  );
  const moving = h("path.moving", { d: shape(snapshot.moves.flatMap((step) => step.slots)) });
  const [full = 0, reads = 0, unknown = 0] = ["full", "reads", "unknown"].map((service) =>
    slotsCount(snapshot.shards.filter((shard) => shard.service === service).flatMap((shard) => shard.slots)),
  );
  const summary = [
    `${exact(full)} of ${exact(SLOTS_COUNT)} slots served`,
    reads > 0 && ` · ${exact(reads)} only for reads`,
    unknown > 0 && ` · ${exact(unknown)} unknown`,
  ];
  return h(
    "div.slot-map",
    { key: "map" },
    h("svg", { viewBox: `0 0 ${SLOTS_COUNT} 1`, preserveAspectRatio: "none", "aria-hidden": "true" }, owned, moving),
    h("div.axis", {}, h("span", {}, "0"), h("span", { id: "served" }, summary), h("span", {}, `${SLOTS_COUNT - 1}`)),
  );
}

/** @param {Move} step */
function move({ from, to, slots, is_open, phase, keys_moved, keys_total }) {
  const isCounted = keys_moved !== null && keys_total !== null && keys_total > 0;
  const keys = isCounted ? `${exact(Math.min(keys_moved, keys_total))} of ${count(keys_total, "key")}` : "";
  const what = `${count(slotsCount(slots), is_open ? "open slot" : "slot")} (${ranges(slots)})`;
  return h(
    "li.move",
    {},
    h("p", {}, h("strong", {}, what), ` from ${from} to ${to}`),
    bar(isCounted ? keys_moved / keys_total : null, what),
    hint([phase, keys].filter(Boolean).join(" · ")),
  );
}

/**
 * @param {Shard} shard
 * @param {number} number
 * @param {Snapshot} snapshot
 * @param {boolean} canFailOver
 */
function shardCard(shard, number, snapshot, canFailOver) {
  const { primary, slots } = shard;
  const keys = primary.stats && `${amount(primary.stats.keys)} keys`;
  const head = snapshot.is_cluster
    ? [
        h("h3", {}, ranges(slots) || "No slots"),
        hint(
          [slots.length > 0 && count(slotsCount(slots), "slot"), keys, syncSet(primary)].filter(Boolean).join(" · "),
        ),
      ]
    : [h("h3", {}, primary.stats?.server ?? "Primary"), hint(keys ?? "")];
  const row = (/** @type {Server} */ node) => {
    const { stats, replication } = node;
    const hasVoters = primary.status === "up" && primary.verdict?.answers.writes.reason !== "cluster-down";
    const canPromote = canFailOver && replication?.is_link_up && node.status === "up" && hasVoters;
    const figures = replication
      ? [lag(replication), membership(node.sync)].filter(Boolean).join(" · ")
      : stats && `${rate(stats.load.requests_per_s)} · ${bytes(stats.load.memory_bytes)}`;
    return h(
      "li.node",
      { key: node.id, "data-role": roleOf(node), "data-status": node.status },
      nodeLink(node),
      h("span.role", {}, roleOf(node)),
      statusBadge(node) || h("span.figures", {}, figures),
      canPromote &&
        button("Promote…", () => confirmFailover(node, primary), { "aria-label": `Promote ${address(node)}` }),
    );
  };
  const tint = slots.length > 0 || !snapshot.is_cluster ? colour(shard, number) : "var(--line)";
  return h(
    "article.shard",
    { key: primary.id, style: { "--tint": tint } },
    h("div.shard-head", {}, head),
    h("ul", {}, nodesOf(shard).map(row)),
  );
}

/**
 * The size of a primary's in-sync set, and how long its replies wait. Empty without a set.
 * @param {Server} primary
 */
function syncSet({ stats, sync }) {
  if (!sync?.version) return "";
  const waitUs = stats?.load.sync_wait_us;
  return `in-sync set of ${sync.members.length}${waitUs ? `, replies wait ${microseconds(waitUs)}` : ""}`;
}

/** @param {SyncSet | null} set */
function membership(set) {
  if (!set?.version) return "";
  return set.is_member ? "member" : "no member";
}
