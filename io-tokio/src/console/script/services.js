// The table of registered services. `quorate ctl services` also reads the other formats.

const INSTANCES_MAX = 500;

/** @type {AbortController | undefined} */
let serviceRead;

async function refreshServices() {
  serviceRead?.abort();
  serviceRead = new AbortController();
  const { signal } = serviceRead;
  const prefix = keyOf(field("service-prefix").value.replace(/\/?$/, "/"));
  try {
    const { kvs, count, more } = await range({ ...rangeOf(prefix), limit: INSTANCES_MAX }, signal);
    const rows = kvs.map((kv) => instanceRow(prefix, kv));
    const note = more ? `, the first ${kvs.length} shown` : "";
    $("service-count").textContent = count ? number(count) + note : "none; see quorate register";
    $("service-wrong").textContent = "";
    tableBody("service-table").replaceChildren(...withTitles("service-table", rows));
  } catch (error) {
    if (signal.aborted) return;
    $("service-wrong").textContent = messageOf(error);
    tableBody("service-table").replaceChildren();
  }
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

/** @param {Key} prefix @param {KeyValue} kv */
function instanceRow(prefix, { key, value = "", lease }) {
  const [id = "", ...service] = atob(key).slice(prefix.length).split("/").filter(Boolean).reverse();
  const names = [cell("", shownKey(service.join("."))), cell("mono", shownKey(id))];
  const bytes = bytesOf(atob(value));
  const { host, port, weight, labels, text } = fieldsOf(asText(bytes, bytes.length) ?? "");
  /** @param {unknown} it */
  const shown = (it) => shownKey(keyOf(typeof it === "string" ? it : JSON.stringify(it)));
  if (!host || typeof host !== "string") {
    const [kind, what] = text ? ["dim", "only a text: "] : ["wrong", "no host: "];
    return el("tr", {}, names, el("td", { colspan: 4, class: kind }, what, preview(bytes)));
  }
  const isBare = host.split(":").length > 2 && !host.startsWith("[");
  const address = Number(port) > 0 ? `${isBare ? `[${host}]` : host}:${port}` : host;
  const pairs = Object.entries(labels ?? {}).map((pair) => pair.join("=")).join(" ");
  return el("tr", {}, names, cell("mono", shown(address)), cell("n", shown(weight || 100)),
    cell("", shown(pairs)), cell("mono dim", lease ? leaseName(lease) : "none"));
}

$("service-prefix").addEventListener("change", refreshServices);
