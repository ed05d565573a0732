// Failover and rebalancing: the confirmation before, and the progress after.

import { Query } from "./api.js";
import { h, redraw, render } from "./dom.js";
import { address } from "./format.js";
import { bar, button, hint, panel, problem } from "./parts.js";

const dialog = /** @type {HTMLDialogElement} */ (document.getElementById("dialog"));

/** @type {() => Child} */
let dialogContent = () => null;
/** The number of the last change that the user has put away. */
let dismissed = 0;

/** Draws the confirmation, if one is open. */
export function drawDialog() {
  render(dialog, dialog.open && dialogContent());
}

/** @param {() => Child} content */
function open(content) {
  dialogContent = content;
  dialog.replaceChildren();
  render(dialog, content());
  dialog.showModal();
}

/**
 * The title, the buttons, and the error of a confirmation. Cancel comes first, so that it has the focus.
 * @param {string} title
 * @param {Child} body
 * @param {string} label
 * @param {Query<null> | false} start Begins the change; `false` while there is nothing to confirm.
 * @param {string} [planId]
 */
function confirmation(title, body, label, start, planId) {
  const confirm = async () => {
    if (!start) return;
    await start.load(planId);
    if (!start.error) dialog.close();
  };
  const props = { id: "confirm", class: "primary", "aria-disabled": String(!start || start.isLoading) };
  const buttons = [
    button("Cancel", () => dialog.close(), { autofocus: true }),
    button(label, () => void confirm(), props),
  ];
  return [
    h("h2", { id: "dialog-title" }, title),
    body,
    problem(start ? start.error : ""),
    h("div.actions", { key: "actions" }, buttons),
  ];
}

/**
 * @param {Server} replica
 * @param {Server} primary
 */
export function confirmFailover(replica, primary) {
  /** @type {Query<null>} */
  const start = new Query("POST", `failover/${replica.id}`);
  const text = `${address(primary)} pauses its clients until the replica has all writes. Then the two swap roles.`;
  open(() => confirmation(`Make ${address(replica)} the primary?`, h("p", {}, text), "Fail over", start));
}

/** @param {Snapshot} snapshot */
export function confirmRebalance(snapshot) {
  const hasEmpty = snapshot.shards.some((shard) => shard.slots.length === 0);
  /** @param {"all" | "serving"} who */
  const queries = (who) => ({
    /** @type {Query<{ table: string, id: string } | null>} */
    plan: new Query("POST", `plan/${who}`),
    /** @type {Query<null>} */
    start: new Query("POST", `rebalance/${who}`),
  });
  let chosen = queries("serving");
  const change = (/** @type {Event} */ event) => {
    chosen = queries(/** @type {HTMLInputElement} */ (event.target).checked ? "all" : "serving");
    void chosen.plan.load();
  };
  open(() => {
    const { plan, start } = chosen;
    const body = [
      h("p", {}, "Slots move with their keys until each primary has the same number. Clients keep working."),
      hasEmpty &&
        h(
          "label",
          { key: "empty" },
          h("input", { type: "checkbox", on: { change } }),
          " Include primaries without slots",
        ),
      plan.value
        ? h("pre", { id: "plan" }, plan.value.table)
        : problem(plan.error) || hint(plan.value === null ? "The slots are even already." : "Planning…"),
    ];
    return confirmation("Rebalance the cluster?", body, "Move slots", Boolean(plan.value) && start, plan.value?.id);
  });
  void chosen.plan.load();
}

/**
 * The running change, or the result of the last one until it is put away.
 * @param {Progress | null} change
 */
export function progress(change) {
  if (!change) dismissed = 0;
  if (!change || change.number === dismissed) return null;
  const dismiss = () => {
    dismissed = change.number;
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
