// Turns numbers into short texts. A missing value is a dash.

export const NONE = "–";
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const clock = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });

export const count = (value) => (value == null ? NONE : whole.format(value));
export const rate = (value) => (value == null ? NONE : (100 <= value ? whole : short).format(value));
export const percent = (ratio) => (ratio == null ? NONE : `${short.format(100 * ratio)} %`);
export const moment = (unixMs) => clock.format(unixMs);
export const plural = (value, noun) => `${count(value)} ${noun}${Number(value) === 1 ? "" : "s"}`;

function scaled(value, units) {
  if (value == null) return NONE;
  const [size, unit] = units.findLast(([size]) => size <= value) ?? units[0];
  return `${rate(value / size)} ${unit}`;
}

export const duration = (ms) => scaled(ms, [[1, "ms"], [1e3, "s"], [6e4, "min"], [36e5, "h"]]);
export const age = (ms) => (ms < 6e4 ? `${Math.max(0, Math.round(ms / 1e3))} s` : duration(ms));
export const bytes = (value) => scaled(value, ["B", "KiB", "MiB", "GiB", "TiB"].map((unit, at) => [1024 ** at, unit]));

/** Returns the name that `shardforge status` has for a node, such as `n3` or `n3.1`. */
export const nodeName = ({ node_id, generation }) => `n${node_id}${generation ? `.${generation}` : ""}`;

/** Returns the first names of a list, and the number of the others. */
export function some(names, shownMax = 5) {
  const others = names.length - shownMax;
  return names.slice(0, shownMax).join(", ") + (0 < others ? ` and ${count(others)} more` : "");
}
