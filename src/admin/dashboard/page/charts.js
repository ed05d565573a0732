// The live charts. The pointer or the arrow keys show the value of an earlier second.

import { h, redraw } from "./dom.js";
import { byteRate, bytes, duration, microseconds, percent, rate } from "./format.js";

/** How far the server's history goes back. */
export const HISTORY_S = 300;
const SPAN_MIN_S = 60;
const HEIGHT = 100;
/** Keeps the line below the label of the scale. */
const HEADROOM = 1.25;

/** @typedef {{ field: keyof Load, title: string, about: string, format: (value: number | null) => string }} Chart */

/** @type {Chart[]} */
const CHARTS = [
  { field: "requests_per_s", title: "Requests", about: "commands of clients", format: rate },
  { field: "command_us", title: "Command time", about: "mean time in the node", format: microseconds },
  { field: "ping_us", title: "Reply time", about: "round trip of a PING", format: microseconds },
  { field: "memory_bytes", title: "Memory", about: "used by data and clients", format: bytes },
  { field: "hit_ratio", title: "Hit ratio", about: "reads that found their key", format: percent },
  { field: "evictions_per_s", title: "Evictions", about: "keys removed for maxmemory", format: rate },
  { field: "network_bytes_per_s", title: "Network", about: "received and sent", format: byteRate },
  { field: "errors_per_s", title: "Errors", about: "error replies", format: rate },
];

/**
 * How many seconds before the newest point all charts show their value.
 * @type {number | null}
 */
let cursorS = null;

/**
 * @param {Point[]} history The oldest first.
 * @param {Load | undefined} current
 */
export function charts(history, current) {
  const end = history.at(-1)?.second ?? 0;
  const span = Math.max(SPAN_MIN_S, end - (history[0]?.second ?? 0));
  const views = CHARTS.map((chart, number) => chartView(chart, number, history, current, { end, span }));
  return h("section.charts", { key: "charts", "aria-label": "Charts" }, views);
}

/**
 * @param {Chart} chart
 * @param {number} number
 * @param {Point[]} history
 * @param {Load | undefined} current
 * @param {{ end: number, span: number }} time The newest second, and the seconds that the chart is wide.
 */
function chartView({ field, title, about, format }, number, history, current, { end, span }) {
  const highest = Math.max(...history.map((point) => point.load[field] ?? 0), 0);
  const top = field === "hit_ratio" ? 1 : roundUp(highest, field.includes("bytes") ? 1024 : 1000);
  const place = (/** @type {Point} */ point) =>
    `${point.second - end + span},${(HEIGHT * (1 - (point.load[field] ?? 0) / top)).toFixed(1)}`;
  const runs = unbrokenRuns(history, field);
  const line = runs.map((run) => `M${run.map(place).join("L")}h0`).join("");
  const area = runs.map(
    (run) => `M${(run[0]?.second ?? 0) - end + span},${HEIGHT}L${run.map(place).join("L")}V${HEIGHT}Z`,
  );
  const shown = cursorS === null ? current : history.find((point) => point.second + (cursorS ?? 0) === end)?.load;
  const plot = h(
    "svg",
    { viewBox: `0 0 ${span} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    h("path.grid", { d: `M0,0H${span}M0,${HEIGHT / 2}H${span}M0,${HEIGHT}H${span}` }),
    h("path.area", { d: area.join("") }),
    h("path.line", { d: line }),
    cursorS !== null && h("line.cursor", { x1: span - cursorS, x2: span - cursorS, y1: 0, y2: HEIGHT }),
  );
  return h(
    "figure.chart",
    { id: field, style: { "--tint": field === "errors_per_s" ? "var(--bad)" : `var(--series-${number})` } },
    h("figcaption", {}, h("h2", {}, title), h("span", {}, cursorS === null ? about : `${cursorS} s ago`)),
    h("strong", {}, format(shown?.[field] ?? null)),
    h(
      "div.plot",
      { tabindex: 0, role: "img", "aria-label": `${title}, at most ${format(highest)}`, on: cursor(span) },
      h("span", {}, format(top)),
      plot,
    ),
    h("div.axis", { "aria-hidden": "true" }, h("span", {}, `${duration(span)} ago`), h("span", {}, "now")),
  );
}

/**
 * Returns the handlers that move the cursor in a chart of `span` seconds.
 * @param {number} span
 * @returns {Props["on"]}
 */
function cursor(span) {
  const move = (/** @type {number | null} */ seconds) => {
    cursorS = seconds === null ? null : Math.min(Math.max(Math.round(seconds), 0), span);
    redraw();
  };
  return {
    pointermove(event) {
      const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
      move(((box.right - event.clientX) / box.width) * span);
    },
    keydown(event) {
      if (event.key === "ArrowLeft") move((cursorS ?? 0) + 1);
      if (event.key === "ArrowRight") move(cursorS ? cursorS - 1 : null);
    },
    pointerleave: () => move(null),
    // An element loses the focus while it is removed, and the page must not be drawn within that.
    blur: () => (cursorS = null),
  };
}

/**
 * Splits the history where a value is missing, so that the line has a gap there.
 * @param {Point[]} history
 * @param {keyof Load} field
 */
function unbrokenRuns(history, field) {
  /** @type {Point[][]} */
  const runs = [[]];
  for (const point of history) {
    if (point.load[field] === null) runs.push([]);
    else runs.at(-1)?.push(point);
  }
  return runs.filter((run) => run.length > 0);
}

/**
 * Returns a round number above `value`, in the unit that is a power of `step`.
 * @param {number} value
 * @param {number} step
 */
function roundUp(value, step) {
  if (value <= 0) return 1;
  const unit = step ** Math.max(0, Math.floor(Math.log(value) / Math.log(step)));
  const power = 10 ** Math.floor(Math.log10(value / unit));
  return unit * power * ([1.5, 2, 3, 4, 6, 8, 10].find((factor) => factor * power * unit > value * HEADROOM) ?? 15);
}
