// Memory by prefix and type, from a sample: a map in which areas are memory, and the same as a table.

import { accountToken, databaseField, dataQuery, withAccount } from "./account.js";
import { h } from "./dom.js";
import { amount, bytes, count, exact, literal, percent } from "./format.js";
import { form, hint, keysAddress, kindBadge, kindColour, panel, problem, table } from "./parts.js";

/** Smaller groups share one tile. */
const TILE_SHARE_MIN = 0.004;
/** The map is about so many times as wide as it is high. */
const ASPECT = 2.5;

/** @typedef {{ left: number, top: number, width: number, height: number }} Area In percent of the map. */
/** @typedef {{ memory_bytes: number, group?: MemoryGroup }} Tile */

/** @param {MemoryGroup} group */
const nameOf = (group) => group.path.map((part) => part ?? "*").join(":");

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

export class MemoryPage {
  #database = 0;
  /** @type {import("./api.js").Query<MemoryUsage>} */
  #query = dataQuery(0, "memory");
  /** @type {string | null} */
  #token = null;

  /** @param {State} state */
  view(state) {
    if (this.#token !== accountToken()) [this.#token, this.#query] = [accountToken(), dataQuery(0, "memory")];
    const submit = (/** @type {(name: string) => string} */ text) => {
      if (this.#query.isLoading) return;
      this.#database = Number(text("db"));
      this.#query = dataQuery(this.#database, "memory");
      void this.#query.load();
    };
    const { value, error, isLoading } = this.#query;
    const about = value
      ? `Estimated from ${exact(value.sampled)} of ${count(value.total, "key")}. A sample can miss a rare large key.`
      : "Measures up to 20,000 keys that this user may read, for up to five seconds.";
    return withAccount(state, "Memory", () => [
      form(
        "form.panel.toolbar",
        { key: "sample", id: "sample" },
        submit,
        hint(about),
        databaseField(this.#database),
        h("button.primary", { "aria-disabled": String(isLoading) }, isLoading ? "Working…" : "Sample"),
      ),
      [error, ...(value?.problems ?? [])].map(problem),
      value && value.memory_bytes > 0 && [this.#map(value), this.#table(value)],
    ]);
  }

  /** @param {MemoryGroup} group */
  #address({ path, kind }) {
    const pattern = path.map((part) => (part === null ? "*" : literal(part))).join(":");
    return keysAddress({ database: this.#database, pattern, kind });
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
    return panel("memory-map", `About ${bytes(memory_bytes)} in keys`, kinds, h("div.tiles", {}, placed.map(tile)));
  }

  /** @param {MemoryUsage} usage */
  #table({ groups, memory_bytes }) {
    const row = (/** @type {MemoryGroup} */ group) => [
      h("a", { href: this.#address(group) }, h("code", {}, nameOf(group))),
      kindBadge(group.kind),
      amount(Math.round(group.keys)),
      bytes(Math.round(group.memory_bytes)),
      percent(group.memory_bytes / memory_bytes),
    ];
    const heads = ["Keys", "Type", ">Number", ">Memory", ">Share"];
    return panel("memory-groups", "By prefix and type", null, table("Memory by prefix", heads, groups.map(row)));
  }
}
