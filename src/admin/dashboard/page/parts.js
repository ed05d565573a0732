// Small pieces that several views use.

import { h } from "./dom.js";
import { address, bytes, duration } from "./format.js";

/** The types whose values the page can show, by what TYPE says, with their plain names. */
const KIND_NAMES = new Map([
  ["string", "string"],
  ["hash", "hash"],
  ["list", "list"],
  ["set", "set"],
  ["zset", "sorted set"],
  ["stream", "stream"],
  ["array", "array"],
  ["ReJSON-RL", "JSON"],
  ["MBbloom--", "Bloom filter"],
  ["MBbloomCF", "cuckoo filter"],
  ["CMSk-TYPE", "count-min sketch"],
  ["TSDB-TYPE", "time series"],
  ["TopK-TYPE", "top-k sketch"],
  ["TDIS-TYPE", "t-digest"],
  ["vectorset", "vector set"],
  ["trietype0", "suggestions"],
]);
export const KINDS = [...KIND_NAMES.keys()];

/** @param {string} kind What TYPE says. */
export const kindName = (kind) => KIND_NAMES.get(kind) ?? kind;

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
  const head = heads.map((text, column) => h(`th${kind(column)}`, { scope: "col" }, text.replace(/^>/, "")));
  const row = (/** @type {Child[]} */ cells) =>
    h(
      "tr",
      {},
      cells.map((cell, at) => h(`td${kind(at)}`, {}, cell)),
    );
  const content = h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows.map(row)));
  return h("div.scroller", { tabindex: 0, role: "group", "aria-label": label }, content);
}

/**
 * A button that sends `query`.
 * @param {string} label
 * @param {import("./api.js").Query<unknown>} query
 */
export function loader(label, query) {
  return button(query.isLoading ? "Working…" : label, () => void query.load(), {
    "aria-disabled": String(query.isLoading),
  });
}

/**
 * A form whose handler gets the texts of its fields by their names.
 * @param {string} selector
 * @param {Props} props
 * @param {(field: (name: string) => string) => void} handle
 * @param {...Child} content
 */
export function form(selector, props, handle, ...content) {
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
    handle((name) => String(fields.get(name) ?? ""));
  };
  return h(selector, { ...props, on: { ...props.on, submit } }, content);
}

/**
 * A field of a form below its label. The browser does not correct what is typed.
 * @param {string} label
 * @param {Props} props
 * @param {string} [tag]
 * @param {...Child} content
 */
export function field(label, props, tag = "input", ...content) {
  const literal = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  return h("label.field", {}, label, h(tag, { ...literal, ...props }, content));
}

/**
 * The field for the value of an element. That for a score has one line, so that Enter saves it.
 * @param {string} kind The type of the key.
 * @param {string} label
 * @param {string} [text]
 */
export function valueField(kind, label, text) {
  if (kind === "zset") return field(label, { name: "value", value: text });
  return field(label, { name: "value", rows: 8 }, "textarea", text);
}

/**
 * The options of a select element.
 * @param {[value: string, label: string][]} all
 * @param {string} [chosen]
 */
export const options = (all, chosen) =>
  all.map(([value, label]) => h("option", { key: value, value, selected: value === chosen }, label));

/**
 * The address of the key browser.
 * @param {{ database: number, pattern?: string, kind?: string, key?: string }} place
 */
export function keysAddress({ database, pattern, kind, key }) {
  const given = { ...(database > 0 && { db: `${database}` }), ...(pattern && { pattern }), ...(kind && { kind }) };
  return `#keys?${new URLSearchParams(key === undefined ? given : { ...given, key })}`;
}

/**
 * The name of a key in a sample. With `canOpen` it leads to the key browser, unless it was cut.
 * @param {{ name: string, database: number }} key
 * @param {boolean} canOpen
 */
export function keyName({ name, database }, canOpen) {
  const text = h("code", {}, name);
  const isLink = canOpen && !name.endsWith("…");
  return [
    isLink ? h("a", { href: keysAddress({ database, key: name }) }, text) : text,
    database > 0 && h("span.role", {}, ` db ${database}`),
  ];
}

/** @param {string} kind What TYPE says. */
export const kindBadge = (kind) => h("span.badge.kind", { style: { "--state": kindColour(kind) } }, kindName(kind));

/** @param {string} kind */
export function kindColour(kind) {
  const place = KINDS.indexOf(kind);
  return `var(--series-${place < 0 ? 7 : Math.min(place, 7)})`;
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
  const state = node.status === "up" && outage(node) ? "critical" : node.status;
  return h("a.node-link", { href: `#node/${node.id}` }, h(`span.dot.${state}`, {}), address(node));
}

/**
 * A link to the node with this id.
 * @param {Snapshot} snapshot
 * @param {string} id
 */
export function linkById(snapshot, id) {
  const node = snapshot.shards.flatMap(nodesOf).find((node) => node.id === id);
  return node ? nodeLink(node) : id.slice(0, 8);
}

/**
 * Returns the answer that says why the node refuses or holds requests against its role, if it does.
 * @param {Server} node
 */
function outage({ verdict }) {
  return [verdict?.answers.reads, verdict?.answers.writes].find((answer) => answer?.impact === "outage");
}

/**
 * Names the status in words. For a node that is up, names why it refuses requests, if it does.
 * @param {Server} node
 */
export function statusBadge(node) {
  if (node.status !== "up") return h(`span.badge.${node.status}`, { title: node.problem }, node.status);
  const answer = outage(node);
  return answer && h("span.badge.critical", { title: `It ${answer.text}` }, answer.reason);
}

/** @param {FullSync} sync */
function progress({ received_bytes, total_bytes, loaded_percent }) {
  if (loaded_percent !== null) return `${loaded_percent} % loaded`;
  return `${bytes(received_bytes)}${total_bytes ? ` of ${bytes(total_bytes)}` : ""} received`;
}

/** @param {Replication} replication */
export function lag({ is_syncing, full_sync, is_link_up, lag_bytes, lag_s }) {
  if (is_syncing) return `full sync, ${progress(full_sync)}`;
  if (!is_link_up) return "link down";
  if (lag_bytes === null) return "link up";
  return lag_bytes === 0 ? "in sync" : `lag ${bytes(lag_bytes)}${lag_s ? `, ${duration(lag_s)}` : ""}`;
}

/** @param {string[]} words A command with its arguments. */
export const commandLine = (words) =>
  h("code", {}, words.map((word) => (word === "" || word.includes(" ") ? `"${word}"` : word)).join(" "));

/** @param {Shard} shard */
export const nodesOf = (shard) => [shard.primary, ...shard.replicas];
