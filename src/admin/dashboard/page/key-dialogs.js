// The dialogs of the key browser that make a key, and that delete the keys of a search.

import { dataQuery } from "./account.js";
import { confirm, isOpen } from "./dialog.js";
import { h, redraw } from "./dom.js";
import { count } from "./format.js";
import { field, hint, kindName, options, problem, valueField } from "./parts.js";

const EXAMPLES_MAX = 10;
/** The preview stops counting here. */
const NAMES_MAX = 100_000;

/**
 * By type: the labels of the name and of the value of its first element.
 * @type {Record<string, { name?: string, value?: string }>}
 */
const FIRST_ELEMENTS = {
  string: { value: "Value" },
  hash: { name: "Field", value: "Value" },
  list: { value: "First element" },
  set: { name: "Member" },
  zset: { name: "Member", value: "Score" },
  stream: { name: "Field", value: "Value" },
  "ReJSON-RL": { value: "Document" },
};

/**
 * @param {number} database
 * @param {(key: string) => void} onMade
 */
export function confirmNewKey(database, onMade) {
  const start = dataQuery(database, "edit");
  let kind = "string";
  let key = "";
  const change = (/** @type {Event} */ event) => {
    kind = /** @type {HTMLSelectElement} */ (event.target).value;
    redraw();
  };
  const request = (/** @type {(name: string) => string} */ text) => {
    const typed = (/** @type {string} */ name) => ({ text: text(name), is_escaped: false });
    key = text("key");
    return { key, kind, action: "create", name: typed("name"), value: typed("value") };
  };
  /** @type {[string, string][]} */
  const kinds = Object.keys(FIRST_ELEMENTS).map((name) => [name, kindName(name)]);
  confirm(() => {
    const { name, value } = FIRST_ELEMENTS[kind] ?? {};
    const body = [
      field("Name", { name: "key", required: true }),
      field("Type", { name: "kind", on: { change } }, "select", options(kinds, kind)),
      name && h("div", { key: "name" }, field(name, { name: "name" })),
      value && h("div", { key: "value" }, valueField(kind, value)),
    ];
    return { title: "New key", body, label: "Save", start, request, done: () => onMade(key) };
  });
}

/**
 * Repeats a request with the cursor of its last answer, until there is none or `goesOn` says no.
 * @template {{ cursor: object | null, problems: string[] }} T
 * @param {import("./api.js").Query<T>} query
 * @param {KeyFilter} filter
 * @param {() => boolean} goesOn
 * @param {(answer: T) => void} take
 */
async function walk(query, filter, goesOn, take) {
  while (goesOn() && query.value?.cursor !== null) {
    await query.load({ ...filter, cursor: query.value?.cursor });
    if (query.error || !query.value) return;
    take(query.value);
    redraw();
  }
}

/**
 * Counts and names the keys that match, and deletes them if the user confirms. Closing the dialog stops both.
 * @param {KeyFilter} filter
 * @param {(count: number) => void} onDeleted Is told how many keys are gone.
 */
export function confirmDeletion(filter, onDeleted) {
  /** @type {import("./api.js").Query<FoundKeys>} */
  const search = dataQuery(filter.database, "keys");
  /** @type {import("./api.js").Query<DeletedKeys>} */
  const deletion = dataQuery(filter.database, "delete-keys");
  /** @type {Set<string>} */
  const names = new Set();
  /** @type {Set<string>} */
  const problems = new Set();
  /** @type {string[]} */
  const examples = [];
  let deleted = 0;
  let hasBegun = false;
  const start = {
    isLoading: false,
    error: "",
    async load() {
      [hasBegun, start.isLoading] = [true, true];
      problems.clear();
      // After a deletion that has left keys, the next one begins anew.
      if (deletion.value?.cursor === null) deletion.value = undefined;
      await walk(
        deletion,
        filter,
        () => isOpen(describe),
        (step) => {
          deleted += step.count;
          for (const text of step.problems) if (problems.size < EXAMPLES_MAX) problems.add(text);
        },
      );
      start.isLoading = false;
      start.error = deletion.error || (problems.size > 0 ? "Some keys were not deleted." : "");
      onDeleted(deleted);
    },
  };
  const describe = () => {
    const isCounted = search.value?.cursor === null;
    const canConfirm = hasBegun || (names.size > 0 && problems.size === 0 && (isCounted || names.size >= NAMES_MAX));
    const type = filter.kind && ` of the type ${kindName(filter.kind)}`;
    const body = [
      h("p", {}, `All keys${type} that match `, h("code", {}, filter.pattern), " are deleted. This cannot be undone."),
      h("p", { id: "matches" }, h("strong", {}, `${count(names.size, "key")}${isCounted ? "" : " so far"}`)),
      examples.length > 0 && h("pre", {}, examples.join("\n") + (names.size > examples.length ? "\n…" : "")),
      [search.error, ...problems].map(problem),
      hasBegun && hint(`${count(deleted, "key")} deleted. Closing this dialog stops the deletion.`),
    ];
    return { title: "Delete these keys?", body, label: "Delete", start, request: canConfirm && (() => undefined) };
  };
  confirm(describe);
  void walk(
    search,
    filter,
    () => isOpen(describe) && !hasBegun && names.size < NAMES_MAX,
    (found) => {
      for (const { name } of found.keys) {
        if (!names.has(name) && examples.length < EXAMPLES_MAX) examples.push(name);
        names.add(name);
      }
      for (const text of found.problems) problems.add(text);
    },
  );
}
