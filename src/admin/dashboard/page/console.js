// The console: a line with completion and help, and the replies above it.

import { accountToken, databaseField, dataQuery, withAccount } from "./account.js";
import { h, redraw } from "./dom.js";
import { address } from "./format.js";
import { button, field, form, hint, linkById, nodesOf, options } from "./parts.js";

const ENTRIES_MAX = 100;
const COMPLETIONS_MAX = 8;

/**
 * @typedef {object} Entry
 * @property {number} number
 * @property {{ text: string, node: string | null }} line
 * @property {import("./api.js").Query<ConsoleOutcome>} query
 */

const input = () => /** @type {HTMLInputElement} */ (document.getElementById("line"));

export class ConsolePage {
  /** @type {Entry[]} */
  #entries = [];
  #typed = "";
  /** How many lines the arrow keys have gone back. */
  #back = 0;
  #database = 0;
  #node = "";
  /** @type {import("./api.js").Query<CommandHelp[]>} */
  #help = dataQuery(0, "help");
  /** @type {string | null} */
  #token = null;
  #mustScroll = false;

  /** @param {State} state */
  view(state) {
    if (this.#token !== accountToken()) {
      [this.#token, this.#entries, this.#help] = [accountToken(), [], dataQuery(0, "help")];
    }
    if (this.#token && !this.#help.value) queueMicrotask(() => this.#help.loadEvery(5));
    const { snapshot, allows_changes } = state;
    const after = (/** @type {Element} */ log) => {
      if (this.#mustScroll) log.scrollTop = log.scrollHeight;
      this.#mustScroll = false;
    };
    const greeting = `A command with keys goes to their node. ${allows_changes ? "" : "Only commands that read can run."}`;
    const log = this.#entries.length > 0 ? this.#entries.map((entry) => this.#entry(entry, snapshot)) : hint(greeting);
    return withAccount(state, "Console", () =>
      h(
        "section.panel",
        { key: "console", id: "console" },
        h("div.transcript", { role: "log", tabindex: 0, after }, log),
        this.#form(snapshot),
        h("div.assistance", { id: "assistance" }, this.#assistance()),
      ),
    );
  }

  /**
   * @param {Entry} entry
   * @param {Snapshot} snapshot
   */
  #entry(entry, snapshot) {
    const { value, error, isLoading } = entry.query;
    const kind = isLoading ? "waiting" : error ? "error" : value?.kind;
    return h(
      "div",
      { key: entry.number, "data-kind": kind },
      h("p", {}, h("code", {}, `> ${entry.line.text}`), value?.node && linkById(snapshot, value.node)),
      h("pre", {}, isLoading ? "…" : error || value?.text),
      kind === "confirm" && button("Run it", () => void this.#run(entry, true)),
    );
  }

  /**
   * @param {Entry} entry
   * @param {boolean} isConfirmed
   */
  async #run(entry, isConfirmed) {
    this.#mustScroll = true;
    await entry.query.load({ ...entry.line, is_confirmed: isConfirmed });
    this.#mustScroll = true;
    redraw();
  }

  /** @param {Snapshot} snapshot */
  #form(snapshot) {
    const submit = (/** @type {(name: string) => string} */ text) => {
      if (!text("line").trim()) return;
      [this.#database, this.#node] = [Number(text("db")), text("node")];
      const number = (this.#entries.at(-1)?.number ?? 0) + 1;
      const line = { text: text("line"), node: this.#node || null };
      /** @type {Entry} */
      const entry = { number, line, query: dataQuery(this.#database, "console") };
      this.#entries = [...this.#entries.slice(1 - ENTRIES_MAX), entry];
      this.#type("", 0);
      void this.#run(entry, false);
    };
    const on = {
      input: () => this.#type(input().value, 0),
      keydown: (/** @type {KeyboardEvent} */ event) => this.#onKey(event),
    };
    /** @type {[string, string][]} */
    const nodes = snapshot.shards.flatMap(nodesOf).map((node) => [node.id, address(node)]);
    return form(
      "form.toolbar",
      { key: "prompt" },
      submit,
      field("Command", { id: "line", name: "line", autofocus: true, "aria-describedby": "assistance", on }),
      h(
        "div",
        {},
        field("Node, without keys", { name: "node" }, "select", options([["", "Any primary"], ...nodes], this.#node)),
      ),
      databaseField(this.#database),
      h("button.primary", {}, "Run"),
    );
  }

  /**
   * Sets the line.
   * @param {string} text
   * @param {number} back
   */
  #type(text, back) {
    if (input().value !== text) input().value = text;
    [this.#typed, this.#back] = [text, back];
    redraw();
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const first = this.#completions()[0];
    const back = this.#back + (event.key === "ArrowUp" ? 1 : -1);
    // Without a completion, Tab leaves the field as usual.
    if (event.key === "Tab" && !event.shiftKey && first) this.#type(`${first.name} `, 0);
    else if (!["ArrowUp", "ArrowDown"].includes(event.key) || back < 0 || back > this.#entries.length) return;
    else this.#type(this.#entries[this.#entries.length - back]?.line.text ?? "", back);
    event.preventDefault();
  }

  /** The line as names of commands are written. */
  get #start() {
    return this.#typed.trimStart().toUpperCase().replace(/\s+/g, " ");
  }

  #completions() {
    const start = this.#start;
    return (this.#help.value ?? []).filter(({ name }) => start && name.startsWith(start)).slice(0, COMPLETIONS_MAX);
  }

  /** The syntax of the command that is typed, or else those that the line can become. */
  #assistance() {
    const completions = this.#completions();
    const command = this.#help.value?.find(({ name }) => `${this.#start} `.startsWith(`${name} `));
    const choose = (/** @type {string} */ name) => {
      this.#type(`${name} `, 0);
      input().focus();
    };
    const usage = this.#help.error
      ? `No help: ${this.#help.error}`
      : "Tab completes a command. ↑ and ↓ bring earlier lines back.";
    return [
      completions.length > 0 &&
        h(
          "p.completions",
          {},
          completions.map(({ name }) => button(name, () => choose(name), { key: name, tabindex: -1 })),
        ),
      command && h("p", {}, h("code", {}, h("strong", {}, command.name), ` ${command.syntax}`)),
      hint(command ? `${command.summary} ${command.complexity}` : (completions[0]?.summary ?? usage)),
    ];
  }
}
