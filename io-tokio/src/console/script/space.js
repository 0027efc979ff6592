// The space by prefix: a map in which area stands for bytes, and the same as a table.

/** @typedef {{name: () => Child, sizes: Sizes, click?: () => void}} Part */

const SPACE_ROWS_MAX = 100;
/** Smaller parts could be neither read nor clicked, so the map joins them. */
const MAP_SHARE_MIN = 0.005;

/** The prefix that is shown; none before the first visit. @type {Key | undefined} */
let spacePrefix;

/** @param {Sizes} sizes */
const storedBytes = ({ live_bytes = 0, history_bytes = 0 }) => live_bytes + history_bytes;

/** @param {Key} start @param {boolean} isDescending Whether to enter a folder that is alone. */
function showSpace(start, isDescending) {
  $("space").ariaBusy = "true";
  loadUsage("space", async (seconds, signal) => {
    for (let [prefix, depth] = [start, 0]; ; depth += 1) {
      const response = await readPrefixes(prefix, { rows_max: SPACE_ROWS_MAX, seconds }, signal);
      const { rows = [] } = response;
      if (!isDescending || rows.length !== 1 || rows[0].is_key || depth === AUTO_OPEN_DEPTH_MAX) {
        drawSpace(prefix, response);
        return response;
      }
      prefix = atob(rows[0].prefix ?? "");
    }
  });
}

function refreshSpace() {
  const { prefix } = urlFields("space");
  showSpace(prefix ?? "", prefix === undefined);
}

/** @param {Key} prefix @param {boolean} isDescending */
function enterFolder(prefix, isDescending) {
  changeUrl("space", { prefix });
  showSpace(prefix, isDescending);
}

/** @param {Key} prefix @param {Prefixes} response */
function drawSpace(prefix, { total = {}, rows = [], revision, seconds = 0 }) {
  if (prefix !== spacePrefix && !$("space").hidden) scrollTo(0, 0);
  spacePrefix = prefix;
  changeUrl("space", { prefix }, false);
  drawPath(prefix);
  const parts = rows.map((row) => {
    const key = atob(row.prefix ?? "");
    const click = row.is_key ? undefined : () => enterFolder(key, true);
    return { name: () => shownName(key.slice(prefix.length)), sizes: row.sizes ?? {}, click };
  }).sort((a, b) => storedBytes(b.sizes) - storedBytes(a.sizes));
  const bytes = storedBytes(total);
  const large = parts.filter((part) => storedBytes(part.sizes) > bytes * MAP_SHARE_MIN);
  const width = $("space").offsetWidth;
  const height = parseFloat(getComputedStyle($("map")).height);
  $("map").replaceChildren(...bytes ? [mapOf(withRest(large, total), width, height)] : []);
  $("legend").replaceChildren(
    span("live", `${sizeText(total.live_bytes ?? 0)} live, in ${keysText(total.keys ?? 0)}`),
    span("past", `${sizeText(total.history_bytes ?? 0)} of history, which a compaction removes`),
    span("dim", `Revision ${number(revision)}; writes of the last ${periodText(seconds)}`));
  fillTable("space-table", withRest(parts, total).map((it) => spaceRow(it, bytes)), "No keys.");
}

/** A button for each folder from the top down to the prefix. @param {Key} prefix */
function drawPath(prefix) {
  /** @param {Child} name @param {number} end */
  const step = (name, end) =>
    el("button", { type: "button", click: () => enterFolder(prefix.slice(0, end), false) }, name);
  const names = [...prefix.matchAll(/[^/]*\/|[^/]+/g)];
  $("path").replaceChildren(step("All keys", 0),
    ...names.map(({ 0: name, index }) => step(shownKey(name), index + name.length)));
}

/**
 * Adds a part for the bytes that these leave of the total.
 * @param {Part[]} parts
 * @param {Sizes} total
 */
function withRest(parts, total) {
  const sizes = { ...total };
  for (const name of /** @type {(keyof Sizes)[]} */ (Object.keys(total))) {
    const listed = parts.reduce((sum, part) => sum + (part.sizes[name] ?? 0), 0);
    sizes[name] = Math.max(0, (total[name] ?? 0) - listed);
  }
  const name = () => el("i", {}, parts.length ? "all others" : "many small entries");
  return storedBytes(sizes) ? [...parts, { name, sizes }] : parts;
}

/**
 * Divides the parts into two groups of about the same size, and so on. Boxes are rather wide than
 * high, as their labels are.
 * @param {Part[]} parts
 * @param {number} width
 * @param {number} height
 * @returns {HTMLElement}
 */
function mapOf(parts, width, height) {
  if (parts.length === 1) return mapBox(parts[0]);
  /** @param {Part[]} group */
  const sum = (group) => group.reduce((bytes, part) => bytes + storedBytes(part.sizes), 0);
  let cut = 1;
  while (sum(parts.slice(0, cut + 1)) <= sum(parts) / 2) cut += 1;
  const isRow = width > 2 * height;
  const halves = [parts.slice(0, cut), parts.slice(cut)].map((group) => {
    const share = sum(group) / sum(parts);
    const half = isRow ? mapOf(group, width * share, height) : mapOf(group, width, height * share);
    half.style.flexGrow = String(share);
    return half;
  });
  return el("div", { class: isRow ? "split" : "split down" }, halves);
}

/** @param {Part} part */
function mapBox({ name, sizes, click }) {
  const writes = sizes.writes ? ` · ${countOf(sizes.writes, "write")}` : "";
  const label = span("", name(), " ", el("small", {}, sizeText(storedBytes(sizes)), writes));
  const attributes = { class: "box", title: label.textContent ?? "", click };
  const box = el(click ? "button" : "div", attributes, label);
  box.style.setProperty("--live", `${100 * (sizes.live_bytes ?? 0) / storedBytes(sizes)}%`);
  return box;
}

/** @param {Part} part @param {number} total */
function spaceRow({ name, sizes, click }, total) {
  const share = total ? storedBytes(sizes) / total : 0;
  const label = click ? el("button", { type: "button", class: "link", click }, name()) : name();
  return el("tr", {}, cell("text mono", label),
    cell("n", `${(share * 100).toFixed(1)} %`), figureCell(sizes.keys),
    figureCell(sizes.live_bytes, sizeText), figureCell(sizes.history_bytes, sizeText),
    figureCell(sizes.writes), figureCell(sizes.written_bytes, sizeText));
}

$("space-period").addEventListener("change", () => {
  changeUrl("space", controlFields("space"));
  refreshSpace();
});
$("space-refresh").addEventListener("click", refreshSpace);
