// Small pieces that several views use.

import { h } from "./dom.js";
import { address, bytes, duration } from "./format.js";

/**
 * A titled part of the page.
 * @param {string} id
 * @param {string} title
 * @param {Child} aside Stands beside the title.
 * @param {...Child} content
 */
export function panel(id, title, aside, ...content) {
  const head = h("div.panel-head", {}, h("h2", { id: `${id}-title` }, title), h("div.aside", {}, aside));
  return h("section.panel", { key: id, id, "aria-labelledby": `${id}-title` }, head, content);
}

/**
 * A button that keeps the focus while it is busy, which a disabled one would not.
 * @param {string} label
 * @param {() => void} click
 * @param {Props} [props]
 */
export function button(label, click, props = {}) {
  const isBusy = props["aria-disabled"] === "true";
  return h("button", { type: "button", on: { click: () => isBusy || click() }, ...props }, label);
}

/**
 * @param {number | null} share From 0 to 1; `null` if it is not known.
 * @param {string} label
 */
export function bar(share, label) {
  const filled = Math.round(Math.min(share ?? 1, 1) * 100);
  const props = { role: "progressbar", "aria-label": label, "aria-valuenow": share === null ? null : filled };
  return h("div.bar", props, h("div", { style: { width: `${filled}%` } }));
}

/**
 * A table that scrolls if it does not fit. A column whose head begins with ">" holds numbers.
 * @param {string} label
 * @param {string[]} heads
 * @param {Child[][]} rows
 */
export function table(label, heads, rows) {
  const kind = (/** @type {number} */ column) => (heads[column]?.startsWith(">") ? ".number" : "");
  const head = heads.map((text, column) => h(`th${kind(column)}`, { scope: "col" }, text.replace(">", "")));
  const row = (/** @type {Child[]} */ cells) =>
    h(
      "tr",
      {},
      cells.map((cell, at) => h(`td${kind(at)}`, {}, cell)),
    );
  const content = h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows.map(row)));
  return h("div.scroller", { tabindex: 0, role: "group", "aria-label": label }, content);
}

/** @param {string} text */
export const hint = (text) => h("p.hint", {}, text);

/** @param {string} text */
export const problem = (text) => text && h("p.problem", { role: "alert" }, text);

/**
 * A link to the view of a node, with a dot in the colour of its status.
 * @param {Server} node
 */
export function nodeLink(node) {
  return h("a.node-link", { href: `#node/${node.id}` }, h(`span.dot.${node.status}`, {}), address(node));
}

/**
 * Names the status in words, unless the node is up.
 * @param {Server} node
 */
export function statusBadge(node) {
  return node.status !== "up" && h(`span.badge.${node.status}`, { title: node.problem }, node.status);
}

/** @param {Replication} replication */
export function lag({ is_syncing, is_link_up, lag_bytes, lag_s }) {
  if (is_syncing) return "full sync";
  if (!is_link_up) return "link down";
  if (lag_bytes === null) return "link up";
  return lag_bytes === 0 ? "in sync" : `lag ${bytes(lag_bytes)}${lag_s ? `, ${duration(lag_s)}` : ""}`;
}

/** @param {Shard} shard */
export const nodesOf = (shard) => [shard.primary, ...shard.replicas];
