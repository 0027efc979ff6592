// Charts of the last hour, from the samples that the member keeps.

/** @typedef {"writes" | "reads" | "events" | "bytes"} Series */

const CHART_SECONDS_MIN = 60;

/** Oldest first; `age` is in seconds. @type {Record<Series | "age", number>[]} */
let samples = [];

async function refreshSamples() {
  // The poll of the status reports a member that cannot be reached.
  const read = await call("samples").catch(() => samples);
  // The user has logged out meanwhile.
  if (!cluster) return;
  samples = read;
  drawCharts();
}

function drawCharts() {
  $("charts").replaceChildren(
    chart("writes", "writes/s", rateText), chart("reads", "reads/s", rateText),
    chart("events", "events/s", rateText), chart("bytes", "stored", sizeText));
}

/** @param {Series} name @param {string} unit @param {(value: number) => string} text */
function chart(name, unit, text) {
  const [first, last] = [samples.at(0), samples.at(-1)];
  const seconds = Math.max(CHART_SECONDS_MIN, (first?.age ?? 0) - (last?.age ?? 0));
  const peak = Math.max(0, ...samples.map((sample) => sample[name]));
  const title = el("div", { class: "top" }, span("number", last ? text(last[name]) : "–"),
    span("dim", unit));
  const note = last ? `last ${periodText(seconds)}, peak ${text(peak)}` : "no samples yet";
  const points = samples.map((sample) =>
    ({ x: 1 - (sample.age - (last?.age ?? 0)) / seconds, y: peak ? sample[name] / peak : 0 }));
  return el("div", { class: "chart" }, title, el("p", { class: "dim peak" }, note), curve(points));
}

/** @param {string} name @param {Record<string, string>} attributes */
function svg(name, attributes) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
  return node;
}

/** @param {{x: number, y: number}[]} points From 0 to 1. */
function curve(points) {
  const [width, height] = [240, 74];
  const line = points.map(({ x, y }) =>
    `${(x * width).toFixed(1)} ${(height - 2 - y * (height - 10)).toFixed(1)}`).join(" L");
  const viewBox = `0 0 ${width} ${height}`;
  const picture = svg("svg", { viewBox, preserveAspectRatio: "none", "aria-hidden": "true" });
  if (points.length > 1) {
    picture.append(
      svg("path", { class: "area", d: `M${line} V${height} H${points[0].x * width}Z` }),
      svg("path", { class: "line", d: `M${line}` }));
  }
  return picture;
}
