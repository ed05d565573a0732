// The texts of a value, and the tables that it has beside its elements.

import { h } from "./dom.js";
import { bytes, DASH, exact, grouped, period } from "./format.js";
import { keysAddress, table } from "./parts.js";

/** @param {ValueText} value */
export function shown({ text, is_escaped, cut_from }) {
  const title = is_escaped && "Not plain text: \\xNN is a byte, and a backslash is doubled.";
  const rest =
    cut_from !== null && h("span.role", {}, `${text ? "… of " : "Too large to show here: "}${bytes(cut_from)}`);
  return [h(is_escaped ? "code.escaped" : "code", { title }, text), rest];
}

/**
 * @param {DetailsCell} cell
 * @param {number} database
 * @returns {Child}
 */
function content(cell, database) {
  switch (cell.kind) {
    case "text":
      return shown(cell.value);
    case "key":
      return h("a", { href: keysAddress({ database, key: cell.value }) }, h("code", {}, cell.value));
    case "number":
      return grouped(cell.value);
    case "milliseconds":
      return period(cell.value);
    case "missing":
      return DASH;
  }
}

/**
 * @param {Details} details
 * @param {number} database
 */
export function detailsView({ title, heads, rows, total }, database) {
  const cells = rows.map((row) => row.map((cell) => content(cell, database)));
  const hasNumbers = (/** @type {number} */ column) =>
    rows.some((row) => ["number", "milliseconds"].includes(row[column]?.kind ?? ""));
  const aligned = heads.map((head, column) => (hasNumbers(column) ? `>${head}` : head));
  const fact = (/** @type {Child[]} */ [name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value));
  return h(
    "section.details",
    { key: title },
    h("h3", {}, title, total > rows.length && h("span.role", {}, ` ${exact(rows.length)} of ${exact(total)}`)),
    heads.length > 0 ? table(title, aligned, cells) : h("dl.facts", {}, cells.map(fact)),
  );
}
