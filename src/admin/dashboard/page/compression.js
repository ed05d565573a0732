// Compression on the memory view: what it saves on the nodes that use it, and what it would save on the others.

import { h } from "./dom.js";
import { address, amount, bytes, count, exact, microseconds, percent } from "./format.js";
import { hint, kindBadge, nodeLink, nodesOf, panel, problem, table } from "./parts.js";

const SETTING = "CONFIG SET value-compression yes";

/** @param {Server} node */
const usesCompression = (node) => node.compression?.is_on || (node.compression?.values ?? 0) > 0;

/**
 * The figures from INFO of the nodes that have compression on or values that are still compressed, if there are any.
 * @param {Snapshot} snapshot
 */
export function compressionInUse(snapshot) {
  const nodes = snapshot.shards.flatMap(nodesOf).filter(usesCompression);
  if (nodes.length === 0) return null;
  const row = (/** @type {Server} */ node) => [
    nodeLink(node),
    amount(node.compression?.values),
    bytes(node.compression?.saved_bytes),
    bytes(node.compression?.dictionaries_bytes),
    microseconds(node.compression?.compression_us),
    microseconds(node.compression?.decompression_us),
    microseconds(node.compression?.training_us),
  ];
  const heads = ["Node", ">Values", ">Saved", ">Dictionaries", ">Compressing", ">Decompressing", ">Training"];
  const saved = nodes.reduce((total, node) => total + (node.compression?.saved_bytes ?? 0), 0);
  return panel(
    "compression",
    `Compression saves ${bytes(saved)} on ${count(nodes.length, "node")}`,
    hint("In all databases. Times count from the start, or from CONFIG RESETSTAT."),
    table("Compression by node", heads, nodes.map(row)),
  );
}

/**
 * The estimate for the primaries that have compression off, if there are any.
 * @param {Snapshot} snapshot
 * @param {import("./api.js").Query<Savings>} query
 * @param {number | undefined} measuredBytes The memory of all keys of the database, once it is known.
 * @param {(group: MemoryGroup) => Child} link Names a family of keys.
 */
export function compressionEstimate(snapshot, query, measuredBytes, link) {
  const primaries = snapshot.shards.map((shard) => shard.primary);
  const plain = primaries.filter((node) => !node.compression?.is_on);
  const savings = query.value;
  const show = (/** @type {string} */ title, /** @type {Child} */ content) =>
    panel("savings", title, null, [query.error, ...(savings?.problems ?? [])].map(problem), content);
  const untitled = "What compression would save";
  if (plain.length === 0) return null;
  if (!savings) return show(untitled, query.isLoading && hint("Compressing a sample…"));
  const { total, sampled, values, values_min, saved_bytes, groups, problems } = savings;
  if (total === 0 && problems.length === 0) return null;
  if (saved_bytes === null) {
    const few = `The sample has ${count(values, "value")} that a node could compress. An estimate needs ${values_min}.`;
    return show(untitled, (sampled > 0 || problems.length === 0) && hint(few));
  }
  const share = measuredBytes ? `, ${percent(Math.min(saved_bytes / measuredBytes, 1))} of the memory in keys` : "";
  const scope = plain.length < primaries.length ? " on the primaries without compression" : "";
  const row = (/** @type {MemoryGroup} */ group) => [
    link(group),
    kindBadge(group.kind),
    exact(group.keys),
    bytes(group.saved_bytes),
    percent(group.saved_bytes / group.memory_bytes),
  ];
  const heads = ["Keys", "Type", ">In the sample", ">Would save", ">Of their memory"];
  const saving = saved_bytes > 0 ? `about ${bytes(saved_bytes)}${share}` : "nothing";
  return show(`Compression would save ${saving}`, [
    hint(
      `From a sample of ${exact(sampled)} of ${count(total, "key")}${scope}. ` +
        "Values in frequent use stay plain, and save nothing.",
    ),
    saved_bytes > 0 && groups.length > 0 && table("Savings by prefix", heads, groups.map(row)),
    saved_bytes > 0 && howToTurnOn(snapshot, plain),
  ]);
}

/**
 * @param {Snapshot} snapshot
 * @param {Server[]} primaries
 */
function howToTurnOn(snapshot, primaries) {
  const able = primaries.find((node) => node.compression);
  const unable = primaries.filter((node) => node.stats && !node.compression);
  const servers = [...new Set(unable.map((node) => node.stats?.server))].join(", ");
  const lack = `The estimate is for slotcore with value-compression. These servers lack that directive: ${servers}.`;
  const command = able && snapshot.is_cluster ? `slotcore cluster call ${address(able)} ${SETTING}` : SETTING;
  return [
    unable.length > 0 && hint(lack),
    able &&
      h(
        "div",
        {},
        hint(`To turn it on${snapshot.is_cluster ? "" : ", on the primary"}:`),
        h("code.command", {}, command),
      ),
  ];
}
