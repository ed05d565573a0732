// Numbers, sizes and times as short text. A missing value is a dash.

export const SLOTS_COUNT = 16384;
export const DASH = "–";
/** Without a limit, deeply nested JSON would grow with the square of its depth. */
const INDENTS_MAX = 32;

/**
 * Returns `value` with three significant digits, in the largest of `units` that keeps it from falling below 1.
 * @param {number | null | undefined} value
 * @param {number} step The factor between two units.
 * @param {string[]} units
 */
function scaled(value, step, units) {
  if (value === null || value === undefined) return DASH;
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit++) value /= step;
  return `${Number(value.toFixed(value >= 100 ? 0 : value >= 10 ? 1 : 2))}${units[unit]}`;
}

/** @param {number | null | undefined} value */
export const amount = (value) => scaled(value, 1000, ["", "k", "M", "G"]);

/** @param {number | null | undefined} value Events per second. */
export const rate = (value) => (value === null || value === undefined ? DASH : `${amount(Math.round(value))}/s`);

/** @param {number | null | undefined} value */
export const bytes = (value) => scaled(value, 1024, [" B", " KiB", " MiB", " GiB", " TiB"]);

/** @param {number | null | undefined} value Bytes per second. */
export const byteRate = (value) => (value === null || value === undefined ? DASH : `${bytes(Math.round(value))}/s`);

/** @param {number | null | undefined} value */
export const microseconds = (value) => scaled(value, 1000, [" µs", " ms", " s"]);

/** @param {number | null | undefined} share 1 is 100 %. */
export const percent = (share) =>
  share === null || share === undefined ? DASH : `${Number((share * 100).toFixed(1))} %`;

/** @param {number} value */
export const exact = (value) => value.toLocaleString("en-US");

/**
 * A double in its shortest exact form, so "5E-2" is "0.05". Only extreme ones get an exponent. Other texts stay.
 * @param {string} text
 */
export function decimal(text) {
  if (!/^-?\d+(\.\d+|(\.\d+)?e[-+]?\d+)$/i.test(text)) return text;
  const [, sign, first, rest = "", exponent] = /^(-?)(\d)\.?(\d+)?e-(\d)$/.exec(`${Number(text)}`) ?? [];
  return exponent ? `${sign}0.${"0".repeat(Number(exponent) - 1)}${first}${rest}` : `${Number(text)}`;
}

/** @param {string} text Like `decimal`, and a whole number gets commas. */
export const grouped = (text) => (/^-?\d+$/.test(text) ? BigInt(text).toLocaleString("en-US") : decimal(text));

/** @param {number} milliseconds Returns it exactly, as in "1 d 12 h". */
export function period(milliseconds) {
  const parts = [];
  for (const [unit, length] of Object.entries({ d: 86400000, h: 3600000, min: 60000, s: 1000, ms: 1 })) {
    if (milliseconds >= length) parts.push(`${exact(Math.floor(milliseconds / length))} ${unit}`);
    milliseconds %= length;
  }
  return parts.join(" ") || "0 ms";
}

/**
 * @param {number} value
 * @param {string} noun Gets an "s" unless `value` is 1.
 */
export const count = (value, noun) => `${exact(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} days`;
}

/** @param {number} seconds Unix time. */
export const localTime = (seconds) => new Date(seconds * 1000).toLocaleString("sv");

/** @param {number} time Returns its date, or `null` if it does not look like Unix milliseconds. */
export const dateOf = (time) => (time > 1e11 && time < 1e14 ? localTime(time / 1000) : null);

/** @param {string} text Returns a pattern of SCAN that matches only this part of a key's name. */
export const literal = (text) => text.replace(/[*?[\]]/g, "\\$&");

/**
 * Indents a JSON object or array, and returns `null` for any other text. It changes only white space, so large numbers
 * and repeated names stay as they are.
 * @param {string} text
 */
export function indentedJson(text) {
  if (!/^\s*[[{]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, INDENTS_MAX))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth--;
      return line() + token;
    }
    if (token === ",") return token + line();
    if (token === ":") return ": ";
    return token.startsWith('"') ? token : token.replace(/\s/g, "");
  });
}

/** @param {SlotRange[]} slots */
export const slotsCount = (slots) => slots.reduce((sum, range) => sum + range.last - range.first + 1, 0);

/** @param {SlotRange[]} slots Only the first three ranges are named. */
export function ranges(slots) {
  const named = slots.slice(0, 3).map(({ first, last }) => (first === last ? `${first}` : `${first}–${last}`));
  return named.join(", ") + (slots.length > 3 ? ` and ${slots.length - 3} more` : "");
}

/** @param {Server} node */
export const roleOf = (node) => (node.is_replica ? "replica" : node.is_joining ? "joining" : "primary");

/** @param {Server} node */
export const address = (node) => (node.host ? `${node.host}:${node.port}` : node.id.slice(0, 8));
