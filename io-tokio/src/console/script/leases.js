// The table of leases.

/** @typedef {{ID: string, TTL?: string, grantedTTL?: string, keys?: string[], error?: string}}
 *   Lease */

const LEASES_MAX = 100;
const LEASE_KEYS_MAX = 50;

let isReadingLeases = false;

/** @param {string} id */
const leaseLink = (id) =>
  el("a", { href: urlOf("leases", { lease: leaseName(id) }) }, leaseName(id));
/** Whether the URL names this lease. @param {Lease} lease */
const isSelected = ({ ID }) => leaseName(ID) === urlFields("leases").lease;

function showLeases() {
  $("leases").ariaBusy = "true";
  const shown = keyShownIn("leases");
  if (shown !== undefined && shown !== urlFields("leases").key) closeKey();
  refreshLeases();
}

async function refreshLeases() {
  if (isReadingLeases) return;
  isReadingLeases = true;
  try {
    /** @type {Lease[]} */
    const leases = (await call("v3/lease/leases")).leases ?? [];
    leases.sort((a, b) => Number(BigInt(a.ID) - BigInt(b.ID)));
    const shown = [];
    for (const { ID } of leases.filter((it, place) => place < LEASES_MAX || isSelected(it))) {
      // Only the leader knows how long leases live. Without one, each request would wait in vain.
      const response = ownStatus()?.leader
        ? call("v3/lease/timetolive", { ID, keys: true })
        : Promise.reject(new Error("no leader"));
      shown.push(await response.catch((error) => ({ ID, error: messageOf(error) })));
    }
    // The user has logged out meanwhile.
    if (!cluster) return;
    const more = leases.length > shown.length ? `, the first ${LEASES_MAX} shown` : "";
    $("lease-count").textContent = number(leases.length) + more;
    const isGone = urlFields("leases").lease !== undefined && !leases.some(isSelected);
    const gone = ["Lease ", shownKey(urlFields("leases").lease ?? ""), " does not exist."];
    $("lease-wrong").replaceChildren(...isGone ? gone : []);
    drawLeases(shown);
    if ($("leases").ariaBusy && !$("leases").hidden) showSelectedLease();
  } catch (error) {
    $("lease-wrong").textContent = messageOf(error);
    drawLeases([]);
  } finally {
    isReadingLeases = false;
    $("leases").ariaBusy = null;
  }
}

function showSelectedLease() {
  const [row, { key }] = [$("leases").querySelector("tr[aria-current]"), urlFields("leases")];
  row?.scrollIntoView({ block: "center" });
  const button = key === undefined ? null : findKeyButton("leases", key);
  if (row?.contains(button) && key !== keyShownIn("leases")) button?.click();
}

/**
 * Replaces the rows around an open detail, which would lose its scroll position if it moved.
 * @param {Lease[]} leases
 */
function drawLeases(leases) {
  const [body, detail] = [tableBody("lease-table"), $("detail").closest("tr")];
  const rows = withTitles("lease-table", leases.map(leaseRow));
  const owner = rows.findIndex((row) => row.querySelector("[aria-expanded=true]"));
  if (detail && owner >= 0) {
    for (const row of [...body.rows]) if (row !== detail) row.remove();
    detail.before(...rows.slice(0, owner + 1));
    detail.after(...rows.slice(owner + 1));
    return;
  }
  if (detail) closeKey();
  body.replaceChildren(...rows);
}

/** @param {Lease} lease */
function leaseRow(lease) {
  const { ID, TTL, grantedTTL, keys = [], error } = lease;
  const row = el("tr", { "aria-current": isSelected(lease) ? "true" : undefined },
    cell("mono", leaseLink(ID)));
  if (error) {
    row.append(el("td", { colspan: 3, class: "wrong" }, error));
    return row;
  }
  const [left, granted] = [Number(TTL ?? 0), Number(grantedTTL ?? 0)];
  const shown = keys.map((text) => atob(text)).sort()
    .filter((key, place) => place < LEASE_KEYS_MAX || key === urlFields("leases").key);
  const buttons = shown.map((key) => {
    const button = keyButton("leases", { lease: leaseName(ID), key }, shownKey(key), () => {
      const parent = el("td", { colspan: 4 });
      row.after(el("tr", { class: "detail-row" }, parent));
      openKey(key, button, parent, 0);
    });
    button.ariaExpanded = String(key === keyShownIn("leases"));
    return button;
  });
  const hidden = keys.length - buttons.length;
  const more = hidden ? `and ${number(hidden)} more` : "";
  row.append(
    cell("", meter(granted ? left / granted : 0), left > 0 ? `${number(left)} s` : "expired"),
    cell("n", `${number(granted)} s`),
    cell("keys", buttons, span("dim", keys.length ? more : "none")));
  return row;
}
