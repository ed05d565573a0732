// The start of the page: polls the server, chooses the view from the address, and draws the header and the login.

import { explain, logIn, Refusal, request } from "./api.js";
import { drawDialog, progress } from "./changes.js";
import { HISTORY_S } from "./charts.js";
import { h, onRedraw, redraw, render } from "./dom.js";
import { count } from "./format.js";
import { NodePage } from "./node.js";
import { overview } from "./overview.js";
import { button, hint, problem } from "./parts.js";

/** Nodes are asked once a second. With this, the page shows a change within one and a half seconds. */
const POLL_MS = 500;
const POLL_LIMIT_MS = 5000;
const THEME_KEY = "slotcore-theme";

const header = /** @type {HTMLElement} */ (document.getElementById("header"));
const main = /** @type {HTMLElement} */ (document.getElementById("main"));

/** @type {State | undefined} */
let state;
let route = readRoute();
let needsLogin = false;
let loginError = "";
/** Why the last poll has failed. */
let pollError = "";

/** Returns the view that the address names, with an empty history. */
function readRoute() {
  const id = /^#node\/([\w.:%-]+)$/.exec(location.hash)?.[1];
  return { node: id ? new NodePage(id) : null, history: /** @type {Point[]} */ ([]) };
}

async function poll() {
  const asked = route;
  const since = (asked.history.at(-1)?.second ?? -1) + 1;
  try {
    /** @type {State} */
    const fresh = await request("GET", `state/${since}${asked.node ? `/${asked.node.id}` : ""}`, {
      limitMs: POLL_LIMIT_MS,
    });
    const hasRestarted = fresh.second < since - 1;
    const known = asked.history.filter((point) => !hasRestarted && point.second < since);
    asked.history = [...known, ...fresh.history].filter((point) => point.second + HISTORY_S > fresh.second);
    [state, needsLogin, pollError] = [fresh, false, ""];
    route.node?.refresh(fresh.snapshot);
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
  const severities = state?.snapshot.findings.map((finding) => finding.severity) ?? [];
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
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    try {
      await logIn(String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("password")));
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
  return h(
    "form.login.panel",
    { key: "login", on: { submit } },
    h("h1", {}, "Log in"),
    h("label", {}, "Password", h("input", input)),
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
    h("span.entry", {}, shown?.snapshot.entry),
    shown && h(`span.badge.${kind}`, { key: "health", id: "health", role: "status" }, text),
    button(isDark() ? "Light" : "Dark", toggleTheme, { key: "theme", "aria-label": "Switch the theme" }),
  ]);
  main.classList.toggle("stale", Boolean(pollError));
  render(main, [
    problem(pollError && `${pollError} ${shown ? "This is the last state that it has sent." : ""}`),
    needsLogin && login(),
    shown && [
      progress(shown.change),
      route.node?.view(shown.snapshot, route.history) ?? overview(shown, route.history),
    ],
  ]);
  drawDialog();
}

const theme = localStorage.getItem(THEME_KEY);
if (theme) document.documentElement.dataset.theme = theme;
onRedraw(draw);
addEventListener("hashchange", () => {
  route = readRoute();
  redraw();
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
  void poll();
});
void pollForEver();
