// The start of the page: polls the server, chooses the view from the address, and draws the header and the login.

import { ActivityPage } from "./activity.js";
import { explain, logIn, Refusal, request, takeToken } from "./api.js";
import { progress } from "./changes.js";
import { HISTORY_S } from "./charts.js";
import { ConsolePage } from "./console.js";
import { drawDialog } from "./dialog.js";
import { h, onRedraw, redraw, render } from "./dom.js";
import { count } from "./format.js";
import { IndexesPage } from "./indexes.js";
import { KeysPage } from "./keys.js";
import { MemoryPage } from "./memory.js";
import { NodePage } from "./node.js";
import { overview } from "./overview.js";
import { button, field, form, hint, problem } from "./parts.js";

/** Nodes are asked once a second. With this, the page shows a change within one and a half seconds. */
const POLL_MS = 500;
const POLL_LIMIT_MS = 5000;
const THEME_KEY = "slotcore-theme";

const header = /** @type {HTMLElement} */ (document.getElementById("header"));
const main = /** @type {HTMLElement} */ (document.getElementById("main"));

const keys = new KeysPage();
/**
 * The views in the header, by their addresses.
 * @type {Map<string, [title: string, page: Page]>}
 */
const PAGES = new Map(
  /** @type {[string, [string, Page]][]} */ ([
    ["#", ["Overview", { view: overview }]],
    ["#activity", ["Activity", new ActivityPage()]],
    ["#keys", ["Keys", keys]],
    ["#search", ["Search", new IndexesPage()]],
    ["#memory", ["Memory", new MemoryPage()]],
    ["#console", ["Console", new ConsolePage()]],
  ]),
);

/** @type {State | undefined} */
let state;
takeToken();
let route = readRoute();
let needsLogin = false;
let loginError = "";
/** Why the last poll has failed. */
let pollError = "";

/** Returns the view that the address names, with an empty history. */
function readRoute() {
  const id = /^#node\/([\w.:%-]+)$/.exec(location.hash)?.[1];
  const [name = "", parameters] = location.hash.split(/\?(.*)/);
  const tab = PAGES.has(name) ? name : "#";
  if (tab === "#keys") keys.open(new URLSearchParams(parameters));
  const page = /** @type {Page} */ (id ? new NodePage(id) : PAGES.get(tab)?.[1]);
  return { tab, id, page, history: /** @type {Point[]} */ ([]) };
}

async function poll() {
  const asked = route;
  const since = (asked.history.at(-1)?.second ?? -1) + 1;
  try {
    /** @type {State} */
    const fresh = await request("GET", `state/${since}${asked.id ? `/${asked.id}` : ""}`, {
      limitMs: POLL_LIMIT_MS,
    });
    const hasRestarted = fresh.second < since - 1;
    const known = asked.history.filter((point) => !hasRestarted && point.second < since);
    asked.history = [...known, ...fresh.history].filter((point) => point.second + HISTORY_S > fresh.second);
    [state, needsLogin, pollError] = [fresh, false, ""];
    route.page.refresh?.(fresh.snapshot);
  } catch (error) {
    needsLogin = error instanceof Refusal && error.status === 401;
    pollError = needsLogin ? "" : explain(error);
  }
  redraw();
}

async function pollForEver() {
  if (!document.hidden && !needsLogin) await poll();
  setTimeout(pollForEver, POLL_MS);
}

/** Returns the class and the words of the badge in the header. */
function health() {
  if (pollError) return { kind: "critical", text: "Not connected" };
  if (!state?.snapshot.shards.some((shard) => shard.primary.status !== "connecting")) {
    return { kind: "connecting", text: "Connecting" };
  }
  const severities = state.snapshot.findings.map((finding) => finding.severity);
  const [critical = 0, warnings = 0] = ["critical", "warning"].map(
    (kind) => severities.filter((of) => of === kind).length,
  );
  if (critical > 0) return { kind: "critical", text: count(critical, "critical problem") };
  return warnings > 0 ? { kind: "warning", text: count(warnings, "warning") } : { kind: "up", text: "Healthy" };
}

function isDark() {
  return (
    (document.documentElement.dataset.theme ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "")) ===
    "dark"
  );
}

function toggleTheme() {
  document.documentElement.dataset.theme = isDark() ? "light" : "dark";
  localStorage.setItem(THEME_KEY, document.documentElement.dataset.theme);
  redraw();
}

function login() {
  const submit = async (/** @type {(name: string) => string} */ text) => {
    try {
      await logIn(text("password"));
      loginError = "";
      await poll();
    } catch (error) {
      loginError = explain(error);
      redraw();
    }
  };
  const input = {
    type: "password",
    name: "password",
    autocomplete: "current-password",
    required: true,
    autofocus: true,
  };
  return form(
    "form.login.panel",
    { key: "login" },
    submit,
    h("h1", {}, "Log in"),
    field("Password", input),
    h("button.primary", {}, "Log in"),
    problem(loginError) || hint("The dashboard has printed it at its start, unless you have chosen one."),
  );
}

function draw() {
  const shown = needsLogin ? undefined : state;
  const { kind, text } = health();
  document.title = shown ? `${text} · ${shown.snapshot.entry} · slotcore` : "slotcore dashboard";
  render(header, [
    h("a.brand", { href: "#" }, h("img", { src: "icon.svg", alt: "" }), "slotcore"),
    shown &&
      h(
        "nav",
        { key: "tabs" },
        [...PAGES].map(([href, [title]]) => h("a", { href, "aria-current": href === route.tab && "page" }, title)),
      ),
    h("span.entry", {}, shown?.snapshot.entry),
    shown && h(`span.badge.${kind}`, { key: "health", id: "health", role: "status" }, text),
    button(isDark() ? "Light" : "Dark", toggleTheme, { key: "theme", "aria-label": "Switch the theme" }),
  ]);
  main.classList.toggle("stale", Boolean(pollError));
  render(main, [
    problem(pollError && `${pollError} ${shown ? "This is the last state that it has sent." : ""}`),
    needsLogin && login(),
    shown && [progress(shown.change), route.page.view(shown, route.history)],
  ]);
  drawDialog();
}

const theme = localStorage.getItem(THEME_KEY);
if (theme) document.documentElement.dataset.theme = theme;
onRedraw(draw);
addEventListener("hashchange", () => {
  const before = route;
  takeToken();
  route = readRoute();
  if (route.page !== before.page) before.page.close?.();
  redraw();
  // Within a view, such as from one key to the next, the focus stays.
  if (route.page !== before.page)
    /** @type {HTMLElement} */ (main.querySelector("[autofocus]") ?? main).focus({ preventScroll: true });
  scrollTo(0, 0);
  void poll();
});
void pollForEver();
