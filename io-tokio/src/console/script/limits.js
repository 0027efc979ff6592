// The table of limits, and the overview's notice that they refuse or delay calls.

/** @typedef {{max: ?number, used?: number}} Bound */
/** @typedef {Record<"stored_bytes" | "calls_per_second" | "bytes_per_second" | "watches"
 *   | "leases", Bound> & {name: string, user: ?string, address: ?string, prefix: ?string,
 *   is_report_only: boolean, delays: number, refusals: number}} Limit */

const LIMIT_NOTICE_SECONDS = 60;

function drawLimitNotice() {
  const recent = samples.filter((sample) => sample.age < LIMIT_NOTICE_SECONDS);
  /** @param {"refusals" | "delays"} name */
  const sum = (name) => recent.reduce((total, sample) => total + sample[name], 0);
  const names = [...new Set(recent.flatMap((sample) => sample.refusingLimits))].sort(compareNames);
  const refusing = names.length ? ` (${names.join(", ")})` : "";
  const effects = [
    sum("refusals") ? `refused ${countOf(sum("refusals"), "call")}${refusing}` : "",
    sum("delays") ? `delayed ${countOf(sum("delays"), "call")}` : "",
  ].filter(Boolean).join(" and ");
  $("limit-notice").hidden = !effects;
  $("limit-effects").textContent = effects && `In the last minute, limits ${effects}.`;
}

function showLimits() {
  $("limits").ariaBusy = "true";
  refreshLimits();
}

function refreshLimits() {
  return loadUsage("limits", async (_, signal) => {
    /** @type {Limit[]} */
    const limits = await callAsRoot("limits", {}, signal);
    limits.sort((a, b) => compareNames(a.name, b.name));
    fillTable("limit-table", limits.map(limitRow), "None. Set one with quorate ctl limit.");
    return {};
  });
}

/** @param {Bound} bound @param {(value: number) => string} text @param {string} unit */
function boundLine({ max, used }, text, unit) {
  if (max === null) return [];
  const present = used === undefined ? []
    : [meter(max ? used / max : 1, fullness(used, max)), `${text(used)} of `];
  return el("p", {}, present, text(max), unit);
}

/** @param {Limit} limit */
function limitRow(limit) {
  /** @param {string} title @param {?string} value @param {(value: string) => Child} shown */
  const scope = (title, value, shown) =>
    (value === null ? [] : [el("p", {}, span("dim", title), " ", span("mono", shown(value)))]);
  const scopes = [...scope("user", limit.user, shownText),
    ...scope("address", limit.address, shownText), ...scope("prefix", limit.prefix, shownPrefix)];
  return el("tr", {},
    cell("text", el("b", {}, limit.name)), cell("text", scopes.length ? scopes : "all calls"),
    cell("", boundLine(limit.stored_bytes, sizeText, " stored"),
      boundLine(limit.watches, number, " watches"), boundLine(limit.leases, number, " leases"),
      boundLine(limit.calls_per_second, number, " calls/s"),
      boundLine(limit.bytes_per_second, sizeText, "/s")),
    cell("", limit.is_report_only ? stateChip("reports only", "learner") : stateChip("enforced")),
    figureCell(limit.delays), figureCell(limit.refusals));
}
