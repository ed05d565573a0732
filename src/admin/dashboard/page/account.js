// The login to the nodes, which the views of keys and the console need, and the database that they show.

import { ACCOUNT_KEY, Query, request } from "./api.js";
import { h, redraw } from "./dom.js";
import { button, field, form, hint, problem } from "./parts.js";

const USER_KEY = "slotcore-user";

/** @type {Query<string>} */
const login = new Query("POST", "data/login");

/** Returns the token of the login, or `null`. What a view has fetched is void when it changes. */
export const accountToken = () => sessionStorage.getItem(ACCOUNT_KEY);

/**
 * Returns a query that runs with the user's account.
 * @template T
 * @param {number} database
 * @param {string} what
 * @returns {Query<T>}
 */
export const dataQuery = (database, what) => new Query("POST", `data/${database}/${what}`);

/**
 * The title of a view with the user's name and `content`. Or the login, or the reason why there is none.
 * @param {State} state
 * @param {string} title
 * @param {() => Child} content
 * @returns {Child}
 */
export function withAccount(state, title, content) {
  const head = (/** @type {Child} */ aside) => h("div.title", { key: title }, h("h1", {}, title), aside);
  if (!state.allows_data) {
    const how = "Start it with --allow-data for that, or in compose with DASHBOARD_OPTIONS=--allow-data.";
    return [head(null), hint(`This dashboard shows no keys and no values. ${how}`)];
  }
  if (!accountToken()) return loginForm();
  const rights = state.allows_changes ? "" : " · read-only";
  const user = hint(`As the user ${sessionStorage.getItem(USER_KEY)}${rights}`);
  return [head([user, button("Log out", () => void logOut(), { id: "log-out" })]), content()];
}

function loginForm() {
  const submit = async (/** @type {(name: string) => string} */ text) => {
    if (login.isLoading) return;
    await login.load({ user: text("user"), password: text("password") });
    if (login.error || !login.value) return;
    sessionStorage.setItem(ACCOUNT_KEY, login.value);
    sessionStorage.setItem(USER_KEY, text("user") || "default");
    redraw();
  };
  return form(
    "form.login.panel",
    { key: "account", id: "account" },
    submit,
    h("h1", {}, "Log in to the nodes"),
    field("User", { name: "user", placeholder: "default", autocomplete: "username", autofocus: true }),
    field("Password", { name: "password", type: "password", autocomplete: "current-password" }),
    h("button.primary", {}, "Log in"),
    problem(login.error) || hint("You see what this user may read. If the nodes have no password, leave both empty."),
  );
}

async function logOut() {
  await request("POST", "data/logout").catch(() => {});
  sessionStorage.removeItem(ACCOUNT_KEY);
  redraw();
}

/** @param {number} database */
export const databaseField = (database) =>
  h(
    "div.database",
    {},
    field("Database", { name: "db", type: "number", min: 0, value: `${database}`, required: true }),
  );
