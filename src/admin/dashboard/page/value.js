// One key with a page of its value, and the dialogs that change it.

import { dataQuery } from "./account.js";
import { detailsView, shown } from "./details.js";
import { confirm } from "./dialog.js";
import { h, redraw } from "./dom.js";
import { bytes, count, dateOf, decimal, duration, exact, grouped, indentedJson } from "./format.js";
import { button, field, hint, kindBadge, linkById, panel, problem, table, valueField } from "./parts.js";
import { seriesPlot } from "./plot.js";

/** A filter cannot list its items, so it shows its properties. */
const FILTER = { noun: "item", name: "Property", value: "Value", number: grouped, isReadOnly: true };

/**
 * @typedef {object} ElementKind
 * @property {string} noun What an element is called.
 * @property {string} name What its name is.
 * @property {string} [value] What its value is.
 * @property {string} [second] What its second value is.
 * @property {(text: string) => string} [number] Formats its value, which is a number and no text of a user.
 * @property {boolean} [hasTime] Its name may begin with Unix milliseconds.
 * @property {boolean} [isReadOnly]
 */

/**
 * By type.
 * @type {Record<string, ElementKind | undefined>}
 */
const ELEMENTS = {
  hash: { noun: "field", name: "Field", value: "Value" },
  list: { noun: "element", name: "Index", value: "Value" },
  set: { noun: "member", name: "Member" },
  zset: { noun: "member", name: "Member", value: "Score", number: decimal },
  stream: { noun: "record", name: "Id", value: "Fields", hasTime: true },
  array: { noun: "element", name: "Index", value: "Value", isReadOnly: true },
  "ReJSON-RL": { noun: "value", name: "Name or index", value: "Value", isReadOnly: true },
  "MBbloom--": FILTER,
  MBbloomCF: FILTER,
  "CMSk-TYPE": { ...FILTER, noun: "occurrence" },
  "TSDB-TYPE": { noun: "sample", name: "Timestamp", value: "Value", number: decimal, hasTime: true, isReadOnly: true },
  "TopK-TYPE": { noun: "item", name: "Item", value: "Estimated count", number: grouped, isReadOnly: true },
  "TDIS-TYPE": { ...FILTER, noun: "observation" },
  vectorset: { noun: "element", name: "Element", value: "Vector", second: "Attributes", isReadOnly: true },
  trietype0: {
    noun: "suggestion",
    name: "Best suggestions",
    value: "Rank",
    number: (text) => decimal(Number(text).toPrecision(6)),
    isReadOnly: true,
  },
};

/** Whether values that are JSON are indented. */
let formatsJson = true;

/**
 * A value, indented if it is JSON.
 * @param {ValueText} value
 */
function formatted(value) {
  const text = formatsJson && !value.is_escaped && indentedJson(value.text);
  return text ? h("code.json", {}, text) : shown(value);
}

/**
 * The button that turns the formatting of JSON on and off, if these rows have any.
 * @param {ValueRow[]} rows
 */
function formatButton(rows) {
  const toggle = () => {
    formatsJson = !formatsJson;
    redraw();
  };
  const changes = (/** @type {ValueText} */ { text }) => (indentedJson(text) ?? text) !== text;
  return rows.some((row) => row.values.some(changes)) && button(formatsJson ? "Raw" : "Format", toggle, { id: "raw" });
}

/**
 * @param {string} text
 * @param {ValueText} [old] The text that was edited.
 * @returns {ValueText}
 */
const typed = (text, old) => ({ text, is_escaped: old?.is_escaped ?? false, cut_from: null });

export class ValueView {
  /** The cursors of the pages up to the one that is shown. */
  #cursors = [""];
  /** @type {(string | number)[]} Leads to the part of a JSON document that is shown. */
  #path = [];
  #database;
  #key;
  #onFacts;
  /** @type {import("./api.js").Query<KeyValue>} */
  #query;

  /**
   * @param {number} database
   * @param {string} key
   * @param {(facts: KeyFacts) => void} onFacts Is told what is known of the key, after each request.
   */
  constructor(database, key, onFacts) {
    this.#database = database;
    this.#key = key;
    this.#onFacts = onFacts;
    this.#query = dataQuery(database, "value");
    queueMicrotask(() => void this.#load(this.#cursors));
  }

  /**
   * @param {string[]} cursors
   * @param {(string | number)[]} [path]
   */
  async #load(cursors, path = this.#path) {
    await this.#query.ended;
    await this.#query.load({ key: this.#key, cursor: cursors.at(-1), path });
    if (this.#query.error || !this.#query.value) return;
    [this.#cursors, this.#path] = [cursors, path];
    this.#onFacts(this.#query.value.key);
    redraw();
  }

  /** @param {State} state */
  view({ snapshot, allows_changes }) {
    const { value, error } = this.#query;
    const name = h("code.key-name", {}, this.#key);
    const refresh = button("Refresh", () => void this.#load(this.#cursors));
    if (!value || value.key.kind === "none") {
      return panel("value", "Key", refresh, name, problem(error) || hint(value ? "There is no such key." : "Loading…"));
    }
    const { kind, ttl_ms, memory_bytes, slot, node } = value.key;
    const element = value.is_text ? undefined : ELEMENTS[kind];
    const canChangeElements = allows_changes && element !== undefined && !element.isReadOnly;
    /** @type {[string, Child][]} */
    const facts = [
      ["Type", kindBadge(kind)],
      ["Length", value.length !== null && count(value.length, element?.noun ?? "byte")],
      [this.#path.length > 0 ? "Memory of the key" : "Memory", bytes(memory_bytes)],
      ["Expires", ttl_ms === null ? "never" : `in ${duration(Math.ceil(ttl_ms / 1000))}`],
      ["Slot", slot !== null && `${slot}`],
      ["Node", linkById(snapshot, node)],
    ];
    const changes = allows_changes && [
      canChangeElements && button("Add…", () => this.#put(kind), { id: "add" }),
      button("Expiry…", () => this.#expire(kind, ttl_ms), { id: "expire" }),
      button("Delete key…", () => this.#delete(kind), { id: "delete" }),
    ];
    return panel(
      "value",
      "Key",
      [formatButton(value.rows), refresh, changes],
      name,
      h(
        "dl.facts",
        {},
        facts.map(([title, fact]) => fact && h("div", { key: title }, h("dt", {}, title), h("dd", {}, fact))),
      ),
      this.#path.length > 0 && this.#crumbs(),
      problem(error || (value.problem ?? "")),
      value.length === null && !value.problem && hint("The page cannot show values of this type. Use the console."),
      value.details.map((details) => detailsView(details, this.#database)),
      value.details.length > 0 && value.rows.length > 0 && h("h3.elements", {}, `${element?.noun}s`),
      seriesPlot(value.plot),
      element ? this.#elements(value, canChangeElements) : this.#string(value, allows_changes),
      this.#pages(value),
    );
  }

  /** The way from the root of a document to the part that is shown. */
  #crumbs() {
    const crumb = (/** @type {string | number} */ step, /** @type {number} */ depth) =>
      button(`${step}`, () => void this.#load([""], this.#path.slice(0, depth)));
    return h("nav.crumbs", { key: "crumbs", "aria-label": "Path" }, ["$", ...this.#path].map(crumb));
  }

  /**
   * The name of a row. That of a part of a document opens the part.
   * @param {ValueRow} row
   */
  #rowName({ name, step }) {
    if (step === null) return shown(name);
    const click = () => void this.#load([""], [...this.#path, step]);
    return h("button.step", { type: "button", title: "Open", on: { click } }, shown(name), " ›");
  }

  /**
   * @param {KeyValue} value
   * @param {boolean} canChange
   */
  #string({ key: { kind }, rows: [row] }, canChange) {
    const text = row?.values[0];
    if (!row || !text) return null;
    const isWhole = text.cut_from === null;
    return [
      h("pre.string", { key: row.name.text, tabindex: 0 }, formatted({ ...text, cut_from: null })),
      !isWhole && hint(`A part of the value, from byte ${exact(Number(row.name.text))} on.`),
      canChange &&
        isWhole &&
        h(
          "div.aside",
          {},
          button("Edit…", () => this.#put(kind, row), { id: "edit" }),
        ),
    ];
  }

  /**
   * @param {KeyValue} value
   * @param {boolean} canChange
   */
  #elements({ key: { kind }, rows }, canChange) {
    const { name = "", value, second, number, hasTime } = ELEMENTS[kind] ?? {};
    const cells = (/** @type {ValueRow} */ row) => {
      const isWhole = (/** @type {ValueText} */ text) => text.cut_from === null;
      const values = row.values.map((text, at) => [
        number ? h("code", {}, number(text.text)) : formatted(text),
        kind === "stream" && (at % 2 ? h("br", {}) : " = "),
      ]);
      const canEdit = value && kind !== "stream" && [row.name, ...row.values].every(isWhole);
      const canRemove = (kind === "list" ? row.values : [row.name]).every(isWhole);
      const actions = h("span.row-actions", {}, [
        canEdit && button("Edit…", () => this.#put(kind, row), { class: "edit" }),
        canRemove && button("Remove…", () => this.#remove(kind, row), { class: "remove" }),
      ]);
      const date = hasTime && dateOf(Number.parseInt(row.name.text, 10));
      const first = [this.#rowName(row), date && [" ", h("span.role.date", {}, date)]];
      return [first, ...(second ? values : value ? [values] : []), ...(canChange ? [actions] : [])];
    };
    const heads = [name, value, second, canChange && ">"].filter((head) => typeof head === "string");
    // Another page gets another element, which is not scrolled.
    const key = JSON.stringify([this.#path, this.#cursors.at(-1)]);
    return rows.length > 0 && h("div", { key }, table("Elements", heads, rows.map(cells)));
  }

  /** @param {KeyValue} value */
  #pages({ next }) {
    const cursors = this.#cursors;
    if (next === null && cursors.length === 1) return null;
    const turn = (/** @type {string} */ label, /** @type {string} */ id, /** @type {string[] | false} */ to) =>
      button(label, () => to && void this.#load(to), { id, "aria-disabled": String(!to) });
    return h(
      "div.aside",
      { key: "pages" },
      turn("← Previous", "previous", cursors.length > 1 && cursors.slice(0, -1)),
      hint(`Page ${cursors.length}`),
      turn("Next →", "next", next !== null && [...cursors, next]),
    );
  }

  /**
   * Asks for a confirmation, carries a change out, and shows the key again.
   * @param {string} title
   * @param {Child} body
   * @param {string} label
   * @param {(field: (name: string) => string) => object} edit
   */
  #change(title, body, label, edit) {
    const start = dataQuery(this.#database, "edit");
    const request = (/** @type {(name: string) => string} */ text) => ({
      key: this.#key,
      path: this.#path,
      ...edit(text),
    });
    confirm(() => ({ title, body, label, start, request, done: () => void this.#load(this.#cursors) }));
  }

  /**
   * @param {string} kind
   * @param {ValueRow} [row] Without it, an element is added.
   */
  #put(kind, row) {
    const element = this.#query.value?.is_text ? undefined : ELEMENTS[kind];
    const {
      noun = "value",
      name,
      value,
    } = kind === "stream" ? { ...ELEMENTS.hash, noun: "record" } : (element ?? { value: "Value" });
    const old = row?.values[0];
    const body = [
      row ? name && h("p", {}, `${name} `, shown(row.name)) : kind !== "list" && field(name ?? "", { name: "name" }),
      value && valueField(kind, value, old?.text),
      old?.is_escaped && hint("The value is not plain text: \\xNN is a byte, and a backslash is doubled."),
    ];
    this.#change(`${row ? "Edit the" : "Add a new"} ${noun}`, body, "Save", (text) => ({
      kind,
      action: "put",
      name: row?.name ?? typed(text("name")),
      value: typed(text("value"), old),
      old,
    }));
  }

  /**
   * @param {string} kind
   * @param {ValueRow} row
   */
  #remove(kind, row) {
    const old = kind === "list" || kind === "hash" ? row.values[0] : undefined;
    const body = h("p", {}, shown((kind === "list" && old) || row.name));
    this.#change(`Remove this ${ELEMENTS[kind]?.noun}?`, body, "Remove", () => ({
      kind,
      action: "remove",
      name: row.name,
      old,
    }));
  }

  /**
   * @param {string} kind
   * @param {number | null} ttlMs
   */
  #expire(kind, ttlMs) {
    const value = ttlMs === null ? "" : `${Math.ceil(ttlMs / 1000)}`;
    const body = field("Seconds from now. Empty for no expiry", { name: "seconds", type: "number", min: 1, value });
    this.#change("Set the expiry", body, "Save", (text) => ({
      kind,
      action: "expire",
      value: typed(text("seconds")),
      old: typed(value),
    }));
  }

  /** @param {string} kind */
  #delete(kind) {
    const scope = this.#path.length > 0 && "The whole document goes, not only the part that is shown. ";
    const body = [h("p", {}, h("code.key-name", {}, this.#key)), h("p", {}, scope, "This cannot be undone.")];
    this.#change("Delete this key?", body, "Delete", () => ({ kind, action: "delete" }));
  }
}
