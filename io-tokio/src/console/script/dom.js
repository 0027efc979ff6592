// Builds and finds elements. Data from the server enters the page only here, as text nodes.

/** @typedef {Node | string} Child */

/** @param {string} id */
const $ = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {string} id */
const field = (id) => /** @type {HTMLInputElement} */ ($(id));
/** @param {string} id */
const tableBody = (id) => /** @type {HTMLTableElement} */ ($(id)).tBodies[0];
/** @param {string} selector */
const all = (selector) => [...document.querySelectorAll(selector)];

/**
 * @param {string} name
 * @param {Record<string, string | number | undefined | (() => void)>} attributes
 *   A function is a listener.
 * @param {...(Child | Child[])} children
 */
function el(name, attributes, ...children) {
  const node = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === "function") node.addEventListener(key, value);
    else if (value !== undefined) node.setAttribute(key, String(value));
  }
  node.append(...children.flat());
  return node;
}

/** @type {(kind: string, ...content: (Child | Child[])[]) => HTMLElement} */
const span = (kind, ...content) => el("span", { class: kind }, ...content);
/** @type {(kind: string, ...content: (Child | Child[])[]) => HTMLElement} */
const cell = (kind, ...content) => el("td", { class: kind }, ...content);

/**
 * Gives each cell the title of its column, which narrow screens show in place of the table's head.
 * @param {string} table
 * @param {HTMLElement[]} rows
 */
function withTitles(table, rows) {
  const titles = all(`#${table} th`).map((title) => title.textContent ?? "");
  for (const row of rows) {
    [...row.children].forEach((cell, column) => {
      if (!cell.hasAttribute("colspan")) cell.setAttribute("data-title", titles[column]);
    });
  }
  return rows;
}

/** @param {string} table @param {HTMLElement[]} rows @param {string} emptyText */
function fillTable(table, rows, emptyText) {
  const note = el("td", { colspan: all(`#${table} th`).length, class: "dim" }, emptyText);
  tableBody(table).replaceChildren(...rows.length ? withTitles(table, rows) : [el("tr", {}, note)]);
}

const NEARLY_FULL_SHARE = 0.8;
const FULL_SHARE = 0.95;

/** The class that colours a meter. @param {number} used @param {number} max */
function fullness(used, max) {
  if (used >= max * FULL_SHARE) return "hot";
  return used >= max * NEARLY_FULL_SHARE ? "warm" : "";
}

/** @param {number} share From 0 to 1. */
function meter(share, kind = "") {
  const inside = el("i", {});
  inside.style.width = `${Math.min(100, Math.round(share * 100))}%`;
  return span(`meter ${kind}`, inside);
}
