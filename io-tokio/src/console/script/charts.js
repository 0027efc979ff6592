// Charts of the last hour, from the samples that the member keeps.

/** @typedef {"writes" | "reads" | "events" | "bytes"} Series */
/** @typedef {Record<"writes" | "reads" | "syncs", ?number>} Latency */
// `age` is in seconds, and `latencies` are by the member's ID.
/** @typedef {Record<Series | "age" | "refusals" | "delays", number>
 *   & {latencies: Record<string, Latency | undefined>, refusingLimits: string[]}} Sample */

/** The style has so many classes `color-N`. */
const COLORS = 7;

/** Oldest first. @type {Sample[]} */
let samples = [];

async function refreshSamples() {
  const sentToken = token;
  // The poll of the status reports a member that cannot be reached.
  const read = await call("samples").catch(() => samples);
  // The user has logged out meanwhile.
  if (!cluster || token !== sentToken) return;
  samples = read;
  drawCharts(cluster.members);
  drawLimitNotice();
}

/** @param {Member[]} members */
function drawCharts(members) {
  const latencies = samples.flatMap((sample) => members.map(({ id }) => sample.latencies[id]));
  const peak = latencies.reduce(
    (most, it) => Math.max(most, it?.writes ?? 0, it?.reads ?? 0, it?.syncs ?? 0), 0);
  // One axis for all three shows whether the syncs explain the writes.
  const axis = latencyAxis(peak);
  $("latencies").replaceChildren(latencyChart("writes", "Writes", members, axis),
    latencyChart("reads", "Reads", members, axis),
    latencyChart("syncs", "Log syncs", members, axis));
  $("charts").replaceChildren(
    chart("writes", "writes/s", rateText, number), chart("reads", "reads/s", rateText, number),
    chart("events", "events/s to watchers", rateText, number),
    chart("bytes", "stored", sizeText, sizeText));
}

/** @param {(sample: Sample) => ?number} valueOf @returns {Point[]} */
const pointsOf = (valueOf) =>
  samples.map((it) => ({ age: it.age - (samples.at(-1)?.age ?? 0), value: valueOf(it) }));

/**
 * @param {Series} name
 * @param {string} unit
 * @param {(value: number) => string} text
 * @param {(value: number) => string} tickText
 */
function chart(name, unit, text, tickText) {
  const last = samples.at(-1);
  const axis = linearAxis(Math.max(0, ...samples.map((sample) => sample[name])), tickText);
  const title = el("div", { class: "top" }, span("number", last ? text(last[name]) : "–"),
    span("dim", unit));
  const line = { color: 0, points: pointsOf((sample) => sample[name]) };
  return el("div", { class: "chart" }, title, plot([line], axis));
}

/** @param {?number} seconds */
function latencyText(seconds) {
  if (seconds === null) return "–";
  return seconds <= LATENCY_SECONDS_MIN ? "≤ 1 ms" : timeText(seconds);
}

/**
 * @param {keyof Latency} name
 * @param {string} title
 * @param {Member[]} members
 * @param {Axis} axis
 */
function latencyChart(name, title, members, axis) {
  const lines = members.map((member, place) => {
    const points = pointsOf((sample) => sample.latencies[member.id]?.[name] ?? null);
    const [label, now] = [member.name || member.id, points.at(-1)?.value ?? null];
    return { color: place % COLORS, points, label, now };
  });
  const highest = Math.max(0, ...lines.map((line) => line.now ?? 0));
  const slowest = lines.filter((line) => line.now === highest);
  const where = slowest.length === 1 ? ["at ", el("b", {}, slowest[0].label)] : [];
  const legend = lines.map(({ color, label, now }) =>
    span(`color-${color}`, label, " ", el("b", {}, latencyText(now))));
  return el("div", { class: "chart", id: `latency-of-${name}` },
    el("h3", {}, title, span("dim", ", 99th percentile")),
    el("div", { class: "top" }, span("number", latencyText(highest || null)), span("", where)),
    plot(lines, axis), el("p", { class: "legend" }, legend));
}
