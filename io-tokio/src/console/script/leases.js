// The table of leases.

/** @typedef {{ID: string, TTL?: string, grantedTTL?: string, keys?: string[], error?: string}}
 *   Lease */

const LEASES_MAX = 100;
const LEASE_KEYS_MAX = 50;

let isReadingLeases = false;

function showLeases() {
  $("leases").ariaBusy = "true";
  refreshLeases();
}

async function refreshLeases() {
  if (isReadingLeases) return;
  isReadingLeases = true;
  try {
    /** @type {Lease[]} */
    const leases = (await call("v3/lease/leases")).leases ?? [];
    const shown = [];
    for (const { ID } of leases.slice(0, LEASES_MAX)) {
      // Only the leader knows how long leases live. Without one, each request would wait in vain.
      const response = ownStatus()?.leader
        ? call("v3/lease/timetolive", { ID, keys: true })
        : Promise.reject(new Error("no leader"));
      shown.push(await response.catch((error) => ({ ID, error: messageOf(error) })));
    }
    // The user has logged out meanwhile.
    if (!cluster) return;
    const more = leases.length > shown.length ? `, the first ${shown.length} shown` : "";
    $("lease-count").textContent = number(leases.length) + more;
    $("lease-wrong").textContent = "";
    drawLeases(shown);
  } catch (error) {
    $("lease-wrong").textContent = messageOf(error);
    drawLeases([]);
  } finally {
    isReadingLeases = false;
    $("leases").ariaBusy = null;
  }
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
function leaseRow({ ID, TTL, grantedTTL, keys = [], error }) {
  const name = cell("mono", leaseName(ID));
  if (error) return el("tr", {}, name, el("td", { colspan: 3, class: "wrong" }, error));
  const [left, granted] = [Number(TTL ?? 0), Number(grantedTTL ?? 0)];
  const buttons = keys.slice(0, LEASE_KEYS_MAX).map((text) => atob(text)).map((key) => {
    const button = keyButton(shownKey(key), () => {
      const parent = el("td", { colspan: 4 });
      row.after(el("tr", { class: "detail-row" }, parent));
      openKey(key, button, parent, 0);
    });
    button.ariaExpanded = String(key === openedKey?.key && $("leases").contains($("detail")));
    return button;
  });
  const hidden = keys.length - buttons.length;
  const more = hidden ? `and ${number(hidden)} more` : "";
  const row = el("tr", {}, name,
    cell("", meter(granted ? left / granted : 0), left > 0 ? `${number(left)} s` : "expired"),
    cell("n", `${number(granted)} s`),
    cell("keys", buttons, span("dim", keys.length ? more : "none")));
  return row;
}
