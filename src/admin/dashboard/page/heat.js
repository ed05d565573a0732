// The heat map of a node's slots: one cell for each slot of its shard, in ascending order.

import { h, redraw } from "./dom.js";
import { count, microseconds } from "./format.js";
import { button, hint, panel, problem, table } from "./parts.js";

/** The map is about this many times as wide as it is high. */
const ASPECT = 6;
const COLUMNS_MIN = 64;
const TOP_SLOTS = 5;
/** The colours of the lowest, a middle and the highest value. They can be told apart in both themes. */
const SCALE = [
  [79, 124, 255, 40],
  [79, 124, 255, 200],
  [255, 140, 40, 255],
];

/** @type {WeakMap<Element, unknown>} The values that each canvas shows. */
const painted = new WeakMap();
let showsCpu = false;
/** The cell under the pointer; -1 for none. */
let pointedCell = -1;

/** @typedef {{ slot: number, value: number }} Cell */

/** @param {import("./api.js").Query<SlotHeat>} query */
export function heatMap({ value: heat, error }) {
  if (!heat) return panel("heat", "Slots", null, problem(error) || hint("Loading…"));
  const isCpu = showsCpu && heat.cpu_us.length > 0;
  const values = isCpu ? heat.cpu_us : heat.keys;
  const format = (/** @type {number} */ value) => (isCpu ? microseconds(value) : count(value, "key"));
  const choice = (/** @type {string} */ label, /** @type {boolean} */ cpu) => {
    const choose = () => {
      showsCpu = cpu;
      redraw();
    };
    return button(label, choose, { "aria-pressed": String(isCpu === cpu) });
  };
  const cells = values.flatMap((value, slot) => (value === null ? [] : [{ slot, value }]));
  if (cells.length === 0) return panel("heat", "Slots", null, hint("This shard has no slots."));
  const top = cells.filter((cell) => cell.value > 0).sort((a, b) => b.value - a.value);
  const highest = top[0]?.value ?? 0;
  const pointed = cells[pointedCell];
  const caption = pointed ? `Slot ${pointed.slot}: ${format(pointed.value)}` : "One cell for each slot of the shard";
  const columns = Math.max(COLUMNS_MIN, Math.ceil(Math.sqrt(cells.length * ASPECT)));
  const canvas = h("canvas", {
    width: columns,
    height: Math.ceil(cells.length / columns),
    role: "img",
    "aria-label": "Heat map of the slots. The table has the highest.",
    on: { pointermove: point, pointerleave: point },
    after(element) {
      if (painted.get(element) !== values) paint(/** @type {HTMLCanvasElement} */ (element), cells, highest);
      painted.set(element, values);
    },
  });
  const legend = h("span.legend", {}, "0", h("i", {}), format(highest));
  const rows = top.slice(0, TOP_SLOTS).map(({ slot, value }) => [`${slot}`, format(value)]);
  return panel(
    "heat",
    "Slots",
    heat.cpu_us.length > 0 ? [choice("Keys", false), choice("CPU time", true)] : hint("Keys per slot"),
    problem(error),
    h(
      "div.heat",
      {},
      h("div", {}, canvas, h("div.axis", {}, h("span", {}, caption), legend)),
      table("Highest slots", ["Slot", isCpu ? ">CPU time" : ">Keys"], rows),
    ),
  );
}

/** @param {PointerEvent} event */
function point(event) {
  const canvas = /** @type {HTMLCanvasElement} */ (event.currentTarget);
  const scale = canvas.width / canvas.getBoundingClientRect().width;
  const cell = Math.floor(event.offsetY * scale) * canvas.width + Math.floor(event.offsetX * scale);
  pointedCell = event.type === "pointerleave" ? -1 : cell;
  redraw();
}

/**
 * @param {HTMLCanvasElement} canvas Has one pixel for each cell.
 * @param {Cell[]} cells
 * @param {number} highest
 */
function paint(canvas, cells, highest) {
  const image = new ImageData(canvas.width, canvas.height);
  for (const [place, { value }] of cells.entries()) image.data.set(shade(value / (highest || 1)), place * 4);
  canvas.getContext("2d")?.putImageData(image, 0, 0);
}

/**
 * Returns red, green, blue and opacity for a share from 0 to 1.
 * @param {number} share
 */
function shade(share) {
  const half = share < 0.5 ? 0 : 1;
  const [from = [], to = []] = SCALE.slice(half);
  return from.map((channel, at) => channel + ((to[at] ?? 0) - channel) * (share * 2 - half));
}
