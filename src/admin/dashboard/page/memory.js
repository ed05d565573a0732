// Memory by prefix and type: a map in which areas are memory, and the same as a table.

import { accountToken, databaseField, dataQuery, withAccount } from "./account.js";
import { compressionEstimate, compressionInUse } from "./compression.js";
import { h, redraw } from "./dom.js";
import { amount, bytes, count, exact, literal, percent } from "./format.js";
import { bar, button, form, hint, keysAddress, kindBadge, kindColour, panel, problem, table } from "./parts.js";

/** Smaller groups share one tile. */
const TILE_SHARE_MIN = 0.004;
/** The map is about so many times as wide as it is high. */
const ASPECT = 2.5;
const ROWS_MAX = 300;

/** @typedef {{ left: number, top: number, width: number, height: number }} Area In percent of the map. */
/** @typedef {{ memory_bytes: number, group?: MemoryGroup }} Tile */

/**
 * @param {MemoryGroup} group
 * @param {(part: string) => string} [quote]
 */
const nameOf = ({ path, separators }, quote = (part) => part) =>
  path.map((part, at) => (part === null ? "*" : quote(part)) + (separators[at] ?? "")).join("");

/** @param {Tile[]} tiles */
const sum = (tiles) => tiles.reduce((total, tile) => total + tile.memory_bytes, 0);

/**
 * Divides `area` among `tiles` in proportion to their memory. Each step halves the tiles across the longer side.
 * @param {Tile[]} tiles The largest first.
 * @param {Area} area
 * @returns {[Tile, Area][]}
 */
function layOut(tiles, area) {
  if (tiles.length <= 1) return tiles.map((tile) => [tile, area]);
  let cut = 1;
  while (cut < tiles.length - 1 && 2 * sum(tiles.slice(0, cut + 1)) <= sum(tiles)) cut++;
  const share = sum(tiles.slice(0, cut)) / sum(tiles);
  const { left, top, width, height } = area;
  const isWide = width * ASPECT >= height;
  const first = isWide ? { ...area, width: width * share } : { ...area, height: height * share };
  const second = isWide
    ? { ...area, left: left + first.width, width: width - first.width }
    : { ...area, top: top + first.height, height: height - first.height };
  return [...layOut(tiles.slice(0, cut), first), ...layOut(tiles.slice(cut), second)];
}

/** One walk through all keys of a database, and the sums of its answers so far. */
class Measurement {
  /** @type {MemoryUsage} */
  usage = { groups: [], memory_bytes: 0, sampled: 0, hidden: 0, total: 0, cursors: [], problems: [] };
  isRunning = false;

  /** @param {number} database */
  constructor(database) {
    this.database = database;
    /** @type {import("./api.js").Query<MemoryUsage>} */
    this.query = dataQuery(database, "memory");
    /** @type {import("./api.js").Query<Savings>} */
    this.savings = dataQuery(database, "compression");
  }

  get isComplete() {
    return this.query.value?.cursors.length === 0;
  }

  /** Measures on, until the end or until it is stopped. */
  async run() {
    this.isRunning = true;
    // The loop of a measurement that was stopped during its request goes on instead.
    if (this.query.isLoading) return redraw();
    while (this.isRunning && !this.isComplete) {
      await this.query.load(this.query.value && { cursors: this.query.value.cursors });
      if (this.query.error || !this.query.value) break;
      this.#add(this.query.value);
    }
    this.isRunning = false;
    redraw();
  }

  /** @param {MemoryUsage} part */
  #add(part) {
    const { usage } = this;
    const identity = (/** @type {MemoryGroup} */ { path, separators, kind }) =>
      JSON.stringify([path, separators, kind]);
    const groups = new Map(usage.groups.map((group) => [identity(group), group]));
    for (const group of part.groups) {
      const { keys = 0, memory_bytes = 0 } = groups.get(identity(group)) ?? {};
      groups.set(identity(group), {
        ...group,
        keys: keys + group.keys,
        memory_bytes: memory_bytes + group.memory_bytes,
      });
    }
    usage.groups = [...groups.values()].sort((one, other) => other.memory_bytes - one.memory_bytes);
    for (const name of /** @type {const} */ (["memory_bytes", "sampled", "hidden", "total"])) usage[name] += part[name];
    usage.problems.push(...part.problems);
  }
}

export class MemoryPage {
  /** @type {Measurement | undefined} */
  #measurement;
  /** @type {string | null} */
  #token = null;
  /** @type {import("./api.js").Query<SearchIndex[]> | undefined} */
  #indexes;

  close() {
    if (this.#measurement) this.#measurement.isRunning = false;
  }

  /** @param {State} state */
  view(state) {
    if (this.#token !== accountToken()) {
      this.close();
      [this.#token, this.#measurement, this.#indexes] = [accountToken(), undefined, undefined];
    }
    const submit = (/** @type {(name: string) => string} */ text) => {
      this.close();
      this.#measurement = new Measurement(Number(text("db")));
      this.#indexes = this.#measurement.database === 0 ? dataQuery(0, "indexes") : undefined;
      void this.#measurement.run();
      void this.#measurement.savings.load();
      void this.#indexes?.load();
    };
    const { usage, query, database = 0 } = this.#measurement ?? {};
    return withAccount(state, "Memory", () => [
      form(
        "form.panel.toolbar",
        { key: "sample", id: "sample" },
        submit,
        this.#progress(),
        databaseField(database),
        h("button.primary", {}, "Measure"),
      ),
      [query?.error ?? "", ...(usage?.problems ?? [])].map(problem),
      usage && usage.memory_bytes > 0 && this.#map(usage),
      compressionInUse(state.snapshot),
      this.#savings(state.snapshot),
      usage && usage.memory_bytes > 0 && this.#table(usage),
      this.#indexTable(),
    ]);
  }

  /** @param {Snapshot} snapshot */
  #savings(snapshot) {
    if (!this.#measurement) return null;
    const { savings, usage, isComplete } = this.#measurement;
    return compressionEstimate(snapshot, savings, isComplete ? usage.memory_bytes : undefined, (group) =>
      this.#link(group),
    );
  }

  /** The memory of search indexes, which belongs to no key. */
  #indexTable() {
    const indexes = (this.#indexes?.value ?? []).map(({ name, facts }) => ({
      name,
      memory_bytes: facts?.memory_bytes ?? 0,
    }));
    if (indexes.length === 0) return null;
    indexes.sort((one, other) => other.memory_bytes - one.memory_bytes);
    const rows = indexes.map(({ name, memory_bytes }) => [h("code", {}, name), bytes(memory_bytes)]);
    const title = `About ${bytes(sum(indexes))} in search indexes`;
    return panel("memory-indexes", title, null, table("Memory by index", ["Index", ">Memory"], rows));
  }

  #progress() {
    const measurement = this.#measurement;
    if (!measurement)
      return hint("Measures every key that this user may read, in small steps, and what compression would save.");
    const { sampled, hidden, total } = measurement.usage;
    const unread = hidden > 0 ? ` This user may not read ${count(hidden, "more key")}.` : "";
    if (measurement.isComplete) return hint(`Measured ${count(sampled, "key")}.${unread}`);
    const stop = () => {
      this.close();
      redraw();
    };
    return [
      hint(total > 0 ? `Measured ${exact(sampled)} of ${count(total, "key")} so far.${unread}` : "Measuring…"),
      total > 0 && bar((sampled + hidden) / total, "Keys measured"),
      measurement.isRunning ? button("Stop", stop) : button("Go on", () => void measurement.run()),
    ];
  }

  /** @param {MemoryGroup} group */
  #address(group) {
    return keysAddress({
      database: this.#measurement?.database ?? 0,
      pattern: nameOf(group, literal),
      kind: group.kind,
    });
  }

  /** @param {MemoryGroup} group */
  #link(group) {
    return h("a", { href: this.#address(group) }, h("code", {}, nameOf(group)));
  }

  /** @param {MemoryUsage} usage */
  #map({ groups, memory_bytes }) {
    const large = groups.filter((group) => group.memory_bytes >= TILE_SHARE_MIN * memory_bytes);
    const rest = { memory_bytes: memory_bytes - sum(large) };
    const tiles = [...large.map((group) => ({ ...group, group })), ...(rest.memory_bytes >= 1 ? [rest] : [])];
    const tile = (/** @type {[Tile, Area]} */ [{ memory_bytes, group }, area]) => {
      const name = group ? nameOf(group) : "All others";
      const place = Object.fromEntries(Object.entries(area).map(([side, share]) => [side, `${share}%`]));
      const style = { ...place, "--tint": kindColour(group?.kind ?? "") };
      const props = { href: group && this.#address(group), title: `${name}: ${bytes(memory_bytes)}`, style };
      return h("a", props, h("code", {}, name), h("span", {}, bytes(memory_bytes)));
    };
    const kinds = [...new Set(groups.map((group) => group.kind))].map((kind) => {
      const share = sum(groups.filter((group) => group.kind === kind)) / memory_bytes;
      return h("span.legend", {}, kindBadge(kind), hint(percent(share)));
    });
    const placed = layOut(tiles, { left: 0, top: 0, width: 100, height: 100 });
    const title = `About ${bytes(memory_bytes)} in ${this.#measurement?.isComplete ? "keys" : "the keys measured so far"}`;
    return panel("memory-map", title, kinds, h("div.tiles", {}, placed.map(tile)));
  }

  /** @param {MemoryUsage} usage */
  #table({ groups, memory_bytes }) {
    const row = (/** @type {MemoryGroup} */ group) => [
      this.#link(group),
      kindBadge(group.kind),
      amount(group.keys),
      bytes(group.memory_bytes),
      percent(group.memory_bytes / memory_bytes),
    ];
    const heads = ["Keys", "Type", ">Number", ">Memory", ">Share"];
    return panel(
      "memory-groups",
      "By prefix and type",
      null,
      table("Memory by prefix", heads, groups.slice(0, ROWS_MAX).map(row)),
    );
  }
}
