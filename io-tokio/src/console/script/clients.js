// The heaviest clients of the cluster, and the limits.

/** @typedef {Partial<Record<"calls" | "read_bytes" | "written_bytes" | "refusals" | "failed_logins"
 *   | "granted_leases" | "open_watches" | "live_leases" | "calls_per_second", number>>} Load */
/** @typedef {{address?: string, user?: string, user_agent?: string, load?: Load,
 *   prefixes?: {prefix?: string}[], last_refusal?: string}} ClientRow */
/** @typedef {{max: ?number, used?: number}} Bound */
/** @typedef {Record<"stored_bytes" | "calls_per_second" | "bytes_per_second" | "watches"
 *   | "leases", Bound> & {name: string, user: ?string, address: ?string, prefix: ?string,
 *   is_report_only: boolean, refusals: number}} Limit */

const CLIENTS_MAX = 30;
const CLIENT_PREFIXES_MAX = 3;

function showClients() {
  $("clients").ariaBusy = "true";
  refreshClients();
}

function refreshClients() {
  return loadUsage("clients", async (seconds, signal) => {
    /** @type {[Coverage & {total?: Load, clients?: ClientRow[]}, Limit[]]} */
    const [response, limits] = await Promise.all([
      callAsRoot("clients", { rows_max: CLIENTS_MAX, seconds }, signal),
      callAsRoot("limits", {}, signal)]);
    const { total = {}, clients = [] } = response;
    const [calls, period] = [countOf(total.calls ?? 0, "call"), periodText(response.seconds ?? 0)];
    $("client-count").textContent =
      `All clients made ${calls} in the last ${period}. A marked figure is over half of its total.`;
    fillTable("client-table", clients.flatMap((it) => clientRows(it, total)), "No clients.");
    fillTable("limit-table", limits.map(limitRow), "None. Set one with quorate ctl limit.");
    return response;
  });
}

/** @param {string} [prefix] In base64. */
const shownPrefix = (prefix) => (prefix ? preview(bytesOf(atob(prefix))) : el("i", {}, "all keys"));

/** @param {ClientRow} client @param {Load} total */
function clientRows({ address, user, user_agent, load = {}, prefixes = [], last_refusal }, total) {
  /** @param {keyof Load} name @param {(value: number) => string} text @param {string | 0} [note] */
  const figure = (name, text, note) => {
    const node = figureCell(load[name], text);
    node.classList.toggle("most", (load[name] ?? 0) > (total[name] ?? 0) / 2);
    if (note) node.append(span("under", note));
    return node;
  };
  const used = prefixes.slice(0, CLIENT_PREFIXES_MAX);
  const row = el("tr", {},
    cell("text", el("b", {}, address || "Unix socket"), user ? [" ", shownText(user)] : [],
      span("under", shownText(user_agent ?? ""))),
    figure("calls", number, load.calls_per_second && `${number(load.calls_per_second)}/s now`),
    figure("read_bytes", sizeText), figure("written_bytes", sizeText),
    figure("refusals", number, load.failed_logins && countOf(load.failed_logins, "login")),
    figure("open_watches", number),
    figure("live_leases", number, load.granted_leases && `${number(load.granted_leases)} granted`),
    cell("text mono", used.map((it) => el("p", {}, shownPrefix(it.prefix)))));
  if (!last_refusal) return [row];
  const error = el("td", { colspan: 8 }, "Latest error: ", shownText(last_refusal));
  return [row, el("tr", { class: "error-row" }, error)];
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
    figureCell(limit.refusals));
}

$("clients-period").addEventListener("change", showClients);
