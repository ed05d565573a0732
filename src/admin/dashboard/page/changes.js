// Changes to the cluster: the confirmation before, and the progress after.

import { Query } from "./api.js";
import { confirm } from "./dialog.js";
import { h, redraw } from "./dom.js";
import { address } from "./format.js";
import { bar, button, field, hint, options, panel, problem } from "./parts.js";

/** The browser keeps the number of the last change that the user has put away under this name, also over a reload. */
const DISMISSED_KEY = "slotcore-dismissed-change";

/**
 * @param {Server} replica
 * @param {Server} primary
 */
export function confirmFailover(replica, primary) {
  const start = new Query("POST", `failover/${replica.id}`);
  const text = `${address(primary)} pauses its clients until the replica has all writes. Then the two swap roles.`;
  const title = `Make ${address(replica)} the primary?`;
  confirm(() => ({ title, body: h("p", {}, text), label: "Promote", start, request: () => undefined }));
}

/** @param {Server} node */
export function confirmRemoval(node) {
  const start = new Query("POST", `remove-node/${node.id}`);
  const text = node.is_replica
    ? "The replica is reset, which deletes its copy of the data. Its shard then has one copy less."
    : "The node is reset, and its replicas go to other primaries.";
  const title = `Remove ${address(node)} from the cluster?`;
  confirm(() => ({ title, body: h("p", {}, text), label: "Remove", start, request: () => undefined }));
}

/**
 * Returns the id and the address of each primary that is up.
 * @param {Snapshot} snapshot
 * @returns {[string, string][]}
 */
function primaries(snapshot) {
  const working = snapshot.shards
    .map((shard) => shard.primary)
    .filter((node) => node.status === "up" && !node.is_replica);
  return working.map((node) => [node.id, address(node)]);
}

/** @param {Snapshot} snapshot */
export function confirmAddition(snapshot) {
  const start = new Query("POST", "add-node");
  /** @type {[string, string][]} */
  const replicas = primaries(snapshot).map(([id, name]) => [id, `Replica of ${name}`]);
  const body = [
    h("p", {}, "The node must run in cluster mode, and be empty."),
    field("Address", { name: "address", placeholder: "host:port", required: true }),
    field("Role", { name: "primary" }, "select", options([["", "Primary without slots"], ...replicas])),
    field("User", { name: "user", placeholder: "default" }),
    field("Password", { name: "password", type: "password" }),
    hint("The account must work on the cluster and on the new node. The dashboard's own password is not sent there."),
  ];
  const request = (/** @type {(name: string) => string} */ text) => ({
    address: text("address"),
    primary: text("primary") || null,
    account: { user: text("user"), password: text("password") },
  });
  confirm(() => ({ title: "Add a node", body, label: "Add", start, request }));
}

/**
 * Shows the plan for the fields of the form, and moves the slots if the user confirms that plan.
 * @param {string} title
 * @param {Child} fields
 * @param {(form: FormData) => object | false} wishOf Returns `false` while the fields are not filled in.
 */
function confirmMove(title, fields, wishOf) {
  const start = new Query("POST", "move-slots");
  /** @type {Query<{ table: string, id: string } | null> | undefined} */
  let plan;
  /** @type {object | false} */
  let wish = false;
  const replan = (/** @type {FormData} */ form) => {
    wish = wishOf(form);
    plan = wish ? new Query("POST", "plan") : undefined;
    if (wish) void plan?.load(wish);
    else redraw();
  };
  const change = (/** @type {Event} */ event) =>
    replan(new FormData(/** @type {HTMLInputElement} */ (event.target).form ?? undefined));
  // A plan for other fields than those on the screen must not be confirmed.
  const input = () => {
    plan = undefined;
    redraw();
  };
  // Text that was typed and deleted again causes no event `change`.
  const focusout = (/** @type {Event} */ event) => plan ?? change(event);
  confirm(() => {
    const id = plan?.value?.id;
    const outcome = plan?.value
      ? h("pre", { id: "plan" }, plan.value.table)
      : plan && (problem(plan.error) || hint(plan.value === null ? "No slot has to move." : "Planning…"));
    const body = [h("div.fields", { key: "wish", on: { change, input, focusout } }, fields), outcome];
    return { title, body, label: "Move slots", start, request: id !== undefined && (() => ({ ...wish, plan: id })) };
  });
  replan(new FormData());
}

/** @param {Snapshot} snapshot */
export function confirmRebalance(snapshot) {
  const fields = [
    h("p", {}, "Slots move with their keys until each primary has the same number. Clients keep working."),
    snapshot.shards.some((shard) => shard.slots.length === 0) &&
      h("label", {}, h("input", { type: "checkbox", name: "empty" }), " Include primaries without slots"),
  ];
  confirmMove("Rebalance the cluster?", fields, (form) => ({ use_empty: form.has("empty") }));
}

/** @param {Snapshot} snapshot */
export function confirmSlots(snapshot) {
  const fields = [
    h("p", {}, "The slots move with their keys. Clients keep working."),
    field("Slots", { name: "slots", placeholder: "0-99, 200" }),
    field("To the primary", { name: "to" }, "select", options([["", "Choose one"], ...primaries(snapshot)])),
  ];
  const wishOf = (/** @type {FormData} */ form) =>
    Boolean(form.get("slots") && form.get("to")) && { slots: form.get("slots"), to: form.get("to") };
  confirmMove("Move slots", fields, wishOf);
}

/**
 * The running change, or the result of the last one until it is put away.
 * @param {Progress | null} change
 */
export function progress(change) {
  // A dashboard that has restarted counts from the beginning.
  if (!change || change.is_running) sessionStorage.removeItem(DISMISSED_KEY);
  if (!change || `${change.number}` === sessionStorage.getItem(DISMISSED_KEY)) return null;
  const dismiss = () => {
    sessionStorage.setItem(DISMISSED_KEY, `${change.number}`);
    redraw();
  };
  const outcome = change.is_running ? "" : change.error ? ": failed" : ": done";
  return panel(
    "change",
    change.title + outcome,
    change.is_running ? hint(change.detail) : button("Close", dismiss),
    change.is_running && bar(change.done, change.title),
    change.lines.length > 0 && h("pre", { role: "log" }, change.lines.join("\n")),
    problem(change.error ?? ""),
  );
}
