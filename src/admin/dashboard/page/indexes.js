// The search indexes with their figures, and a query on one of them.

import { accountToken, dataQuery, withAccount } from "./account.js";
import { h, redraw } from "./dom.js";
import { bytes, count, exact, percent } from "./format.js";
import { bar, button, field, form, hint, keyName, options, panel, problem, table } from "./parts.js";

const REFRESH_S = 5;

/** @param {number | null | undefined} value */
const figure = (value) => (value === null || value === undefined ? "–" : exact(value));

/** @param {string} name */
const keyLink = (name) => keyName({ name, database: 0 }, true);

export class IndexesPage {
  /** @type {import("./api.js").Query<SearchIndex[]>} */
  #list = dataQuery(0, "indexes");
  /** @type {import("./api.js").Query<SearchResults>} */
  #results = dataQuery(0, "query");
  /** The name of the index that the user has chosen. */
  #chosen = "";
  /** The query whose results are shown. */
  #query = "";
  /** @type {string | null} */
  #token = null;

  /** @param {State} state */
  view(state) {
    if (this.#token !== accountToken()) {
      this.#token = accountToken();
      this.#list = dataQuery(0, "indexes");
      this.#results = dataQuery(0, "query");
    }
    return withAccount(state, "Search", () => {
      queueMicrotask(() => this.#list.loadEvery(REFRESH_S));
      const { value: indexes = [], error } = this.#list;
      const index = indexes.find(({ name }) => name === this.#chosen) ?? indexes[0];
      return [
        problem(error),
        this.#list.value?.length === 0 && hint("There is no index that this user may query. FT.CREATE makes one."),
        index && [this.#table(indexes, index), this.#queryPanel(indexes, index), this.#fields(index)],
      ];
    });
  }

  /** @param {string} name */
  #choose(name) {
    this.#chosen = name;
    this.#results = dataQuery(0, "query");
    redraw();
  }

  /**
   * @param {SearchIndex[]} indexes
   * @param {SearchIndex} chosen
   */
  #table(indexes, chosen) {
    const row = (/** @type {SearchIndex} */ { name, facts, problem: reason }) => {
      const share = facts?.indexed_share;
      return [
        button(name, () => this.#choose(name), { "aria-pressed": String(name === chosen.name) }),
        facts ? h("code", {}, facts.prefixes.map((prefix) => `${prefix}*`).join(" ")) : problem(reason ?? ""),
        facts?.key_type,
        figure(facts?.fields.length),
        figure(facts?.documents),
        bytes(facts?.memory_bytes),
        [percent(share), typeof share === "number" && share < 1 && bar(share, `Progress of ${name}`)],
        figure(facts?.failures),
      ];
    };
    const heads = ["Index", "Keys", "Type", ">Fields", ">Documents", ">Memory", ">Indexed", ">Failures"];
    return panel("indexes", "Indexes", null, table("Search indexes", heads, indexes.map(row)));
  }

  /**
   * @param {SearchIndex[]} indexes
   * @param {SearchIndex} chosen
   */
  #queryPanel(indexes, { name: index }) {
    const submit = (/** @type {(name: string) => string} */ text) => {
      this.#choose(index);
      this.#query = text("query").trim() || "*";
      void this.#results.load({ index, query: this.#query, offset: 0 });
    };
    const select = {
      on: {
        change: (/** @type {Event} */ { target }) => this.#choose(/** @type {HTMLSelectElement} */ (target).value),
      },
      // The attribute `selected` has no effect once the user has picked an option.
      after: (/** @type {Element} */ element) => {
        if (document.activeElement !== element) Reflect.set(element, "value", index);
      },
    };
    /** @type {[string, string][]} */
    const names = indexes.map(({ name }) => [name, name]);
    const { value, error, isLoading } = this.#results;
    return panel(
      "query-panel",
      "Query",
      null,
      form(
        "form.toolbar",
        { key: "query" },
        submit,
        field("Query, in dialect 2", { id: "query", name: "query", placeholder: "*" }),
        h("div.index-choice", {}, field("Index", select, "select", options(names, index))),
        h("button.primary", {}, isLoading ? "Working…" : "Run"),
      ),
      problem(error) || (value && index === this.#chosen && this.#page(value)),
    );
  }

  /** @param {SearchResults} results */
  #page({ total, offset, previous, next, columns, left_out, rows }) {
    const turn = (/** @type {string} */ label, /** @type {number | null} */ to) =>
      button(label, () => void this.#results.load({ index: this.#chosen, query: this.#query, offset: to }), {
        id: label.toLowerCase(),
        "aria-disabled": String(to === null),
      });
    const cells = rows.map(({ key, cells }) => [keyLink(key), ...cells.map((cell) => h("span.cell", {}, cell))]);
    const range = rows.length > 0 ? `${exact(offset + 1)}–${exact(offset + rows.length)} of ` : "";
    // A head that begins with ">" would be taken for that of numbers.
    const heads = ["Key", ...columns.map((name) => `@${name}`)];
    return h(
      "div",
      { key: "results", id: "results" },
      h(
        "div.toolbar",
        {},
        hint(`${range}${count(total, "result")}.${left_out.length > 0 ? ` Not shown: ${left_out.join(", ")}.` : ""}`),
        (previous !== null || next !== null) && [turn("Previous", previous), turn("Next", next)],
      ),
      rows.length > 0 && table("Results", heads, cells),
    );
  }

  /** @param {SearchIndex} index */
  #fields({ name, facts }) {
    if (!facts) return null;
    const [key, reason] = facts.last_failure ?? [];
    const rows = facts.fields.map(({ name, kind, path }) => [h("code", {}, `@${name}`), kind, h("code", {}, path)]);
    return panel(
      "index-fields",
      `Fields of ${name}`,
      null,
      key !== undefined && h("p.hint", {}, "The last key that could not be indexed is ", keyLink(key), `: ${reason}`),
      table("Fields", ["Name", "Type", "Read from"], rows),
    );
  }
}
