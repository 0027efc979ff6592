// Draws lines between two axes: a value, and the time until now.

// The ticks of an axis are evenly spaced, from the bottom up. `place` is from 0 to 1.
/** @typedef {{ticks: string[], place: (value: number) => number}} Axis */
/** @typedef {{age: number, value: ?number}} Point Without a value, the line has a gap. */
/** @typedef {{color: number, points: Point[]}} Line */

/** The time axis is the first of these that holds all points. */
const PLOT_SECONDS = [60, 120, 240, 600, 1200, 1800, 3600];
/** Members have no finer buckets. */
const LATENCY_SECONDS_MIN = 0.001;
/** Lines are so many pixels apart, so that equal ones do not hide each other. */
const LINE_OFFSET_PIXELS = 1.5;

/** @param {number} peak @param {(value: number) => string} text @returns {Axis} */
function linearAxis(peak, text) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(1, peak)));
  const top = 2 * unit * Math.max(1, Math.ceil(peak / unit / 2));
  return { ticks: [0, top / 2, top].map(text), place: (value) => value / top };
}

/** Logarithmic, so that one stall does not flatten an hour. @param {number} peak @returns {Axis} */
function latencyAxis(peak) {
  /** @param {number} seconds */
  const decades = (seconds) => Math.max(0, Math.log10(seconds / LATENCY_SECONDS_MIN));
  const top = Math.max(2, Math.ceil(decades(peak)));
  const ticks = Array.from({ length: top + 1 },
    (_, decade) => timeText(LATENCY_SECONDS_MIN * 10 ** decade).replace(".0", ""));
  return { ticks, place: (seconds) => decades(seconds) / top };
}

/** @param {string} name @param {Record<string, string>} attributes */
function svg(name, attributes) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
  return node;
}

/** A path in a square of 100. @param {Point[]} points @param {Axis} axis @param {number} seconds */
function pathOf(points, axis, seconds) {
  let isDrawing = false;
  return points.map(({ age, value }) => {
    const wasDrawing = isDrawing;
    isDrawing = value !== null;
    if (value === null) return "";
    const [x, y] = [age / seconds, axis.place(value)].map((it) => (100 - 100 * it).toFixed(2));
    // The dash shows a value between two gaps.
    return wasDrawing ? `L${x} ${y}` : `M${x} ${y}m-1 0h1`;
  }).join("");
}

/** @param {Line[]} lines Their points are oldest first. @param {Axis} axis */
function plot(lines, axis) {
  const oldest = Math.round(lines[0]?.points[0]?.age ?? 0);
  const seconds = PLOT_SECONDS.find((it) => it >= oldest) ?? Math.max(...PLOT_SECONDS);
  const picture = svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" });
  picture.ariaHidden = "true";
  const grid = axis.ticks.map((_, place) => `M0 ${100 * place / (axis.ticks.length - 1)}H100`);
  picture.append(svg("path", { class: "grid", d: grid.join("") }));
  lines.forEach(({ color, points }, place) => {
    const d = pathOf(points.filter((it) => Math.round(it.age) <= seconds), axis, seconds);
    const line = picture.appendChild(svg("path", { class: `line color-${color}`, d }));
    line.style.translate = `0 ${(place - (lines.length - 1) / 2) * LINE_OFFSET_PIXELS}px`;
  });
  /** @param {string} kind @param {string[]} ticks */
  const labels = (kind, ticks) => el("div", { class: kind }, ticks.map((tick) => span("", tick)));
  const times = [`${periodText(seconds)} ago`, periodText(seconds / 2), "now"];
  return el("div", { class: "plot" }, labels("values", axis.ticks), picture,
    labels("times", times));
}
