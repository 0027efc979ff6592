// The table of services: the list of `quorate discover`, or else the keys in SkyDNS's format.

/** @typedef {{service: string, id: string, address: string, weight: number, labels: object,
 *   preserved: boolean, served?: boolean, maintenance?: string, datacenter?: string}} Instance */
// `last` is the title of the last column, which is hidden without one.
/** @typedef {{rows: HTMLElement[], count: string, note: string, last: string}} ServiceTable */

const INSTANCES_MAX = 500;
const MAINTENANCE = "/quorate/maintenance/";
const MAINTENANCE_KEYS_MAX = 10000;

/** @type {AbortController | undefined} */
let serviceRead;

function showServices() {
  $("services").ariaBusy = "true";
  refreshServices();
}

async function refreshServices() {
  serviceRead?.abort();
  serviceRead = new AbortController();
  const { signal } = serviceRead;
  /** @type {ServiceTable} */
  let table = { rows: [], count: "", note: "", last: "" };
  let wrong = "";
  try {
    table = await readServices(signal);
  } catch (error) {
    wrong = messageOf(error);
  }
  if (signal.aborted) return;
  $("services").ariaBusy = null;
  $("service-wrong").textContent = wrong;
  $("service-count").textContent = table.count;
  $("service-note").textContent = table.note;
  $("service-last").textContent = table.last;
  $("service-last").hidden = !table.last;
  tableBody("service-table").replaceChildren(...withTitles("service-table", table.rows));
}

/** @param {AbortSignal} signal */
async function readServices(signal) {
  let needed = "--console-discover-url";
  const list = await call("services", {}, signal).catch((error) => {
    if (!error.isDenied) throw error;
    needed = "the role root";
  });
  $("service-by-name").hidden = !list;
  $("service-by-prefix").hidden = Boolean(list);
  return list ? discoveredTable(Object.values(list).flat()) : keysTable(needed, signal);
}

/** @param {number} count */
const countText = (count) =>
  number(count) + (count > INSTANCES_MAX ? `, the first ${INSTANCES_MAX} shown` : "");

/** @param {string} state */
const stateChip = (state, kind = "") => span(`chip ${kind}`, state);

/** @param {unknown} address @param {unknown} weight @param {?object} labels */
const instanceCells = (address, weight, labels) => [
  cell("mono", shownText(address)), cell("n", shownText(weight)),
  cell("", shownText(Object.entries(labels ?? {}).map((pair) => pair.join("=")).join(" "))),
];

/** @param {Instance[]} instances @returns {ServiceTable} */
function discoveredTable(instances) {
  const name = field("service-name").value.trim().toLowerCase();
  const found = instances.filter((it) => it.service.toLowerCase().includes(name))
    .sort((a, b) => compareNames(a.service, b.service) || compareNames(a.id, b.id));
  const last = instances.some((it) => it.datacenter) ? "Data centre" : "";
  const rows = found.slice(0, INSTANCES_MAX).map((it) => el("tr", {},
    cell("", shownText(it.service)), cell("mono", shownText(it.id)),
    instanceCells(it.address, it.weight, it.labels), cell("", statesOf(it)),
    last ? cell("", shownText(it.datacenter ?? "")) : []));
  const preserved = found.filter((it) => it.preserved).length;
  const out = found.filter((it) => it.maintenance !== undefined).length;
  const note = `As quorate discover knows them: ${preserved} preserved, ${out} in maintenance.`;
  return { rows, count: found.length ? countText(found.length) : "none", note, last };
}

/** An older `discover` lists only the instances that it serves. @param {Instance} instance */
function statesOf({ preserved, served = true, maintenance }) {
  const states = preserved ? [stateChip("preserved", "bad"), " "] : [];
  if (maintenance !== undefined) return [...states, ...inMaintenance(keyOf(maintenance))];
  if (!served) return [...states, stateChip("standby")];
  return preserved ? states : [stateChip("served", "leader")];
}

/** @param {Key} reason */
const inMaintenance = (reason) => [stateChip("maintenance", "learner"), " ", shownKey(reason)];

/** @param {string} needed @param {AbortSignal} signal @returns {Promise<ServiceTable>} */
async function keysTable(needed, signal) {
  const prefix = keyOf(field("service-prefix").value.replace(/\/?$/, "/"));
  const { kvs, count } = await range({ ...rangeOf(prefix), limit: INSTANCES_MAX }, signal);
  let note = `With ${needed}, this page shows all key formats and preserved instances.`;
  /** @type {Map<Key, Key>} */
  const reasons = new Map();
  try {
    const read = await range({ ...rangeOf(MAINTENANCE), limit: MAINTENANCE_KEYS_MAX }, signal);
    for (const { key, value = "" } of read.kvs) {
      reasons.set(atob(key).slice(MAINTENANCE.length), atob(value));
    }
    if (read.more) note += ` Only ${keysText(MAINTENANCE_KEYS_MAX)} of ${MAINTENANCE} were read.`;
  } catch (error) {
    note += ` Maintenance is not shown: ${MAINTENANCE}: ${messageOf(error)}.`;
  }
  /** @type {(row: HTMLElement, column: number) => string} */
  const nameIn = (row, column) => row.children[column].textContent ?? "";
  // Keys have the labels of a name in reverse order.
  const rows = kvs.map((kv) => instanceRow(prefix, kv, reasons)).sort((a, b) =>
    compareNames(nameIn(a, 0), nameIn(b, 0)) || compareNames(nameIn(a, 1), nameIn(b, 1)));
  const text = count ? countText(count) : "none; see quorate register";
  return { rows, count: text, note, last: "Lease" };
}

/** The fields of a value, with names in lower case; none if it is not JSON. @param {string} text */
function fieldsOf(text) {
  try {
    const fields = Object.entries(JSON.parse(text.trim()));
    return Object.fromEntries(fields.map(([name, value]) => [name.toLowerCase(), value]));
  } catch {
    return {};
  }
}

/** A host as the keys of maintenance spell it. @param {string} host */
function plainHost(host) {
  const bare = host.trim().toLowerCase().replace(/^\[|\]$|\.$/g, "");
  // The browser's parser of URLs gives the short form of an IPv6 address.
  const url = `http://[${bare}]`;
  return /^[\da-f:]+$/.test(bare) && URL.canParse(url) ? new URL(url).host.slice(1, -1) : bare;
}

/** @param {string} host @param {unknown} port */
function addressOf(host, port) {
  const isBare = host.split(":").length > 2 && !host.startsWith("[");
  return Number(port) > 0 ? `${isBare ? `[${host}]` : host}:${Number(port)}` : host;
}

/** @param {Key} prefix @param {KeyValue} kv @param {Map<Key, Key>} reasons */
function instanceRow(prefix, { key, value = "", lease }, reasons) {
  const [id = "", ...service] = atob(key).slice(prefix.length).split("/").filter(Boolean).reverse();
  const names = [cell("", shownKey(service.join("."))), cell("mono", shownKey(id))];
  const bytes = bytesOf(atob(value));
  const { host, port, weight, labels, text } = fieldsOf(asText(bytes, bytes.length) ?? "");
  if (!host || typeof host !== "string") {
    const [kind, what] = text ? ["dim", "only a text: "] : ["wrong", "no host: "];
    return el("tr", {}, names, el("td", { colspan: 5, class: kind }, what, preview(bytes)));
  }
  const plain = keyOf(plainHost(host));
  const reason = reasons.get(addressOf(plain, port)) ?? reasons.get(plain);
  return el("tr", {}, names, instanceCells(addressOf(host, port), weight || 100, labels),
    cell("", reason === undefined ? stateChip("registered") : inMaintenance(reason)),
    cell("mono dim", lease ? leaseLink(lease) : "none"));
}

$("service-prefix").addEventListener("change", () => {
  changeUrl("services", controlFields("services"));
  refreshServices();
});
$("service-name").addEventListener("input", () => {
  changeUrl("services", controlFields("services"), false);
  refreshServices();
});
