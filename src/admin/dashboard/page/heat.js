// The heat map of a node's slots: one cell for each slot, 256 in a row.

import { h, redraw } from "./dom.js";
import { count, microseconds, SLOTS_COUNT } from "./format.js";
import { button, hint, panel, problem, table } from "./parts.js";

const COLUMNS = 256;
const ROWS = SLOTS_COUNT / COLUMNS;
const TOP_SLOTS = 5;
/** The colours of the lowest, a middle and the highest value. They can be told apart in both themes. */
const SCALE = [
  [79, 124, 255, 50],
  [168, 115, 245, 230],
  [255, 140, 40, 255],
];

/** @type {WeakMap<Element, unknown>} The values that each canvas shows. */
const painted = new WeakMap();
let showsCpu = false;
/** @type {number | null} */
let pointedSlot = null;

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
  const top = values.flatMap((value, slot) => (value ? [{ slot, value }] : [])).sort((a, b) => b.value - a.value);
  const highest = top[0]?.value ?? 0;
  const pointed = pointedSlot === null ? null : values[pointedSlot];
  const caption =
    pointedSlot === null
      ? `One cell for each slot, ${COLUMNS} in a row`
      : `Slot ${pointedSlot}: ${typeof pointed === "number" ? format(pointed) : "not in this shard"}`;
  const canvas = h("canvas", {
    width: COLUMNS,
    height: ROWS,
    role: "img",
    "aria-label": "Heat map of the slots. The table has the highest.",
    on: { pointermove: point, pointerleave: point },
    after: (element) => paint(/** @type {HTMLCanvasElement} */ (element), values, highest),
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
  const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
  const cell = (/** @type {number} */ share, /** @type {number} */ cells) =>
    Math.max(0, Math.min(cells - 1, Math.floor(share * cells)));
  const slot = cell(event.offsetY / box.height, ROWS) * COLUMNS + cell(event.offsetX / box.width, COLUMNS);
  pointedSlot = event.type === "pointerleave" ? null : slot;
  redraw();
}

/**
 * @param {HTMLCanvasElement} canvas
 * @param {(number | null)[]} values
 * @param {number} highest
 */
function paint(canvas, values, highest) {
  if (painted.get(canvas) === values) return;
  painted.set(canvas, values);
  const image = new ImageData(COLUMNS, ROWS);
  values.forEach((value, slot) => {
    // The square root keeps ordinary slots visible beside one that is far above them.
    if (value !== null) image.data.set(shade(Math.sqrt(value / (highest || 1))), slot * 4);
  });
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
