// The plot of a time series: the mean of each bucket as a line, and its lowest to its highest sample as a band.

import { h } from "./dom.js";
import { count, dateOf, grouped } from "./format.js";

const WIDTH = 1000;
const HEIGHT = 100;

/** @param {number} value */
const number = (value) => grouped(`${Math.abs(value) < 1e5 ? Number(value.toPrecision(6)) : Math.round(value)}`);

/**
 * A date, or the plain number if the series does not count in Unix milliseconds.
 * @param {number} time
 */
const moment = (time) => dateOf(time) ?? `${time}`;

/** @param {PlotBucket[]} buckets The oldest first. */
export function seriesPlot(buckets) {
  const [first, last] = [buckets[0], buckets.at(-1)];
  if (!first || !last) return null;
  const lowest = Math.min(...buckets.map((bucket) => bucket.lowest));
  const highest = Math.max(...buckets.map((bucket) => bucket.highest));
  // Halves keep the difference of very large values finite.
  const share = (/** @type {number} */ value, /** @type {number} */ from, /** @type {number} */ to) =>
    to > from ? (value / 2 - from / 2) / (to / 2 - from / 2) : 0.5;
  const place = (/** @type {number} */ time, /** @type {number} */ value) =>
    `${(WIDTH * share(time, first.time, last.time)).toFixed(1)},${(HEIGHT * (1 - share(value, lowest, highest))).toFixed(1)}`;
  const tops = buckets.map((bucket) => place(bucket.time, bucket.highest));
  const bottoms = buckets.map((bucket) => place(bucket.time, bucket.lowest)).reverse();
  const label = `${count(buckets.length, "point")} from ${number(lowest)} to ${number(highest)}`;
  return h(
    "figure.series",
    { id: "series-plot", key: "plot" },
    h(
      "div.plot",
      { role: "img", "aria-label": label },
      h("span", {}, number(highest)),
      h("span.lowest", {}, number(lowest)),
      h(
        "svg",
        { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
        h("path.grid", { d: `M0,0H${WIDTH}M0,${HEIGHT / 2}H${WIDTH}M0,${HEIGHT}H${WIDTH}` }),
        h("path.area", { d: `M${[...tops, ...bottoms].join("L")}Z` }),
        h("path.line", { d: `M${buckets.map((bucket) => place(bucket.time, bucket.mean)).join("L")}h0` }),
      ),
    ),
    h("div.axis", {}, h("span", {}, moment(first.time)), h("span", {}, moment(last.time))),
  );
}
