// The heaviest clients of the cluster.

/** @typedef {Partial<Record<"calls" | "read_bytes" | "written_bytes" | "refusals" | "failed_logins"
 *   | "granted_leases" | "open_watches" | "live_leases" | "calls_per_second", number>>} Load */
/** @typedef {{address?: string, user?: string, user_agent?: string, load?: Load,
 *   prefixes?: {prefix?: string}[], last_refusal?: string}} ClientRow */

const CLIENTS_MAX = 30;
const CLIENT_PREFIXES_MAX = 3;

function showClients() {
  $("clients").ariaBusy = "true";
  refreshClients();
}

function refreshClients() {
  return loadUsage("clients", async (seconds, signal) => {
    /** @type {Coverage & {total?: Load, clients?: ClientRow[]}} */
    const response = await callAsRoot("clients", { rows_max: CLIENTS_MAX, seconds }, signal);
    const { total = {}, clients = [] } = response;
    clients.sort((a, b) => (b.load?.calls ?? 0) - (a.load?.calls ?? 0));
    const [calls, period] = [countOf(total.calls ?? 0, "call"), periodText(response.seconds ?? 0)];
    $("client-count").textContent =
      `All clients made ${calls} in the last ${period}. A marked figure is over half of its total.`;
    fillTable("client-table", clients.flatMap((it) => clientRows(it, total)), "No clients.");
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

$("clients-period").addEventListener("change", () => {
  changeUrl("clients", controlFields("clients"));
  showClients();
});
