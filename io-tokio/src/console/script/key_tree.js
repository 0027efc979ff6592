// Lists keys as a tree of folders, or searches their names.
//
// etcd has no folders. A folder is the keys with a prefix that ends in a slash, and a listing skips
// from its first key to the end of that prefix. No request asks for all keys.

/** @typedef {{prefix: Key, revision: number, signal: AbortSignal, sizes?: Promise<Prefixes>}}
 *   Query */
// A key, or a folder with its number of keys. If a limit refused to count them, that is a minimum.
/** @typedef {{key: Key, count?: number, refusal?: string}} Entry */

/** Entries of a folder, or matches of a search, that one click adds. */
const PAGE_ENTRIES = 100;
const SEARCH_BATCH_KEYS = 2000;
/** The most entries of a folder whose sizes a member lists. */
const SIZED_ENTRIES_MAX = 1000;
/** A folder that is the only entry opens by itself, down to this depth. */
const AUTO_OPEN_DEPTH_MAX = 4;

// `stop` ends the requests for the rows that are shown.
/** @type {{url: string, query: Query, stop: AbortController} | undefined} */
let listing;
/** Folders stay open when the keys are listed again, as at another revision. @type {Set<Key>} */
const openFolders = new Set();
/** The key that was open before that. @type {Key | undefined} */
let keyToReopen;

/** @param {Query} query @param {Key} from @param {number} limit */
async function readKeys({ prefix, revision, signal }, from, limit) {
  const request = { ...rangeOf(prefix, from), revision, limit, keys_only: true };
  const { kvs, count, more } = await range(request, signal);
  return { keys: kvs.map((kv) => atob(kv.key)), count, more };
}

/** @param {Query} query */
async function countKeys({ prefix, revision, signal }) {
  return (await range({ ...rangeOf(prefix), revision, count_only: true }, signal)).count;
}

/** A limit on one folder must not hide the others. @param {Query} query @param {Entry} folder */
async function countFolder(query, folder) {
  try {
    folder.count = await countKeys({ ...query, prefix: folder.key });
  } catch (error) {
    if (!(error instanceof Refusal && error.isLimited)) throw error;
    folder.refusal = error.message;
  }
}

/**
 * One page of a folder, and where the next page begins. Takes at most two requests for each entry.
 * A failure ends the page early.
 * @param {Query} query
 * @param {Key} from
 * @returns {Promise<{entries: Entry[], next?: Key, failure?: string}>}
 */
async function readFolder(query, from) {
  /** @type {Entry[]} */
  const entries = [];
  for (let start = from; ;) {
    const read = await readKeys(query, start, PAGE_ENTRIES + 1).catch(messageOf);
    if (typeof read === "string") return { entries, next: start, failure: read };
    for (const key of read.keys) {
      const last = entries.at(-1);
      if (last?.count !== undefined && key.startsWith(last.key)) {
        last.count += 1;
        continue;
      }
      const slash = key.indexOf("/", query.prefix.length);
      const entry = slash < 0 ? { key } : { key: key.slice(0, slash + 1), count: 1 };
      if (entries.length === PAGE_ENTRIES) return { entries, next: entry.key };
      entries.push(entry);
    }
    const last = entries.at(-1);
    if (!read.more || !last) return { entries };
    if (last.count !== undefined) await countFolder(query, last);
    start = last.count === undefined ? `${last.key}\0` : prefixEnd(last.key);
  }
}

/** @param {Query} query @param {Key} key @param {Key} name */
function keyRow(query, key, name) {
  /** @param {HTMLElement} button */
  const open = (button) => { keyToReopen = undefined; openKey(key, button, row, query.revision); };
  const button = keyButton("keys", { key }, shownName(name), open);
  const row = el("li", {}, button);
  // The detail can only move into a row that is in the document.
  if (key === keyToReopen) {
    queueMicrotask(() => { open(button); changeUrl("keys", { key }, false); });
  }
  return row;
}

/** @param {Query} query Its prefix is the folder. @param {Child[]} label @param {number} depth */
function folderRow(query, label, depth) {
  /** @type {AbortController | undefined} */
  let contents;
  const click = () => {
    contents?.abort();
    contents = contents ? undefined : new AbortController();
    button.ariaExpanded = String(Boolean(contents));
    if (row.contains($("detail"))) {
      closeKey();
      changeUrl("keys", { key: undefined });
    }
    button.nextSibling?.remove();
    if (!contents) {
      openFolders.delete(query.prefix);
      return;
    }
    openFolders.add(query.prefix);
    const list = row.appendChild(el("ul", {}));
    list.style.setProperty("--depth", String(depth + 1));
    const signal = AbortSignal.any([query.signal, contents.signal]);
    addPage(list, { ...query, signal }, query.prefix, depth + 1);
  };
  const attributes = { type: "button", class: "folder", "aria-expanded": "false", click };
  const button = el("button", attributes, label);
  const row = el("li", {}, button);
  if (openFolders.has(query.prefix)) queueMicrotask(click);
  return row;
}

/** @param {string} label @param {() => void} click */
const quietButton = (label, click) =>
  el("button", { type: "button", class: "quiet", click }, label);

/**
 * All pages of a folder share one request. The tree also works without sizes, which only root gets.
 * @param {Query} query
 * @param {Map<Key, HTMLElement>} rows
 */
async function addSizes(query, rows) {
  query.sizes ??= readPrefixes(query.prefix, { rows_max: SIZED_ENTRIES_MAX }, query.signal);
  const response = await query.sizes.catch(() => undefined);
  for (const { prefix = "", sizes = {} } of response?.rows ?? []) {
    const history = sizes.history_bytes ? ` + ${sizeText(sizes.history_bytes)} history` : "";
    const label = span("size", sizeText(sizes.live_bytes ?? 0), history);
    rows.get(atob(prefix))?.firstElementChild?.append(label);
  }
}

/** @param {HTMLElement} list @param {Query} query @param {Key} from @param {number} depth */
async function addPage(list, query, from, depth) {
  const status = list.appendChild(el("li", { class: "status" }, "Loading…"));
  /** @param {string} label @param {Key} start */
  const pageButton = (label, start) =>
    quietButton(label, () => { status.remove(); addPage(list, query, start, depth); });
  /** @param {string} message @param {Key} start */
  const fail = (message, start) =>
    status.replaceChildren(span("wrong", message), pageButton("Try again", start));
  try {
    const { entries, next, failure } = await readFolder(query, from);
    const isOnly = entries.length === 1 && from === query.prefix && depth < AUTO_OPEN_DEPTH_MAX;
    const rows = entries.map(({ key, count, refusal }) => {
      const name = key.slice(query.prefix.lastIndexOf("/") + 1);
      if (count === undefined) return keyRow(query, key, name);
      if (isOnly) openFolders.add(key);
      const label = [shownKey(name), span("dim", refusal ? "at least " : "", keysText(count))];
      if (refusal) label.push(span("refusal", refusal));
      return folderRow({ ...query, prefix: key, sizes: undefined }, label, depth);
    });
    status.before(...rows);
    // Only the newest revision has sizes.
    if (!query.revision) addSizes(query, new Map(entries.map(({ key }, at) => [key, rows[at]])));
    if (failure !== undefined) fail(failure, next ?? from);
    else if (next) status.replaceChildren(pageButton("Show more", next));
    else status.remove();
  } catch (error) {
    fail(messageOf(error), from);
  }
}

/**
 * Lists the keys that contain a text, in any case. Reads the names in batches, and pauses after a
 * page of matches or when the user stops it.
 * @param {Query} query
 * @param {string} text
 * @param {number} total The number of keys with the prefix.
 */
function search(query, text, total) {
  const [wanted, decoder] = [text.toLowerCase(), new TextDecoder()];
  let [from, searched, matches, isRunning] = [query.prefix, 0, 0, false];
  let isStopped = false;
  const progress = span("progress");
  const button = quietButton("", () => { if (isRunning) isStopped = true; else run(); });
  const status = $("found").appendChild(el("li", { class: "status" }, progress, button));

  /** Searches one batch, and returns whether keys are left. @param {number} matchesMax */
  async function step(matchesMax) {
    const { keys, more } = await readKeys(query, from, SEARCH_BATCH_KEYS);
    for (const key of keys) {
      if (matches === matchesMax) return true;
      if (decoder.decode(bytesOf(key)).toLowerCase().includes(wanted)) {
        status.before(keyRow(query, key, key));
        matches += 1;
      }
      [from, searched] = [`${key}\0`, searched + 1];
    }
    return more;
  }

  async function run() {
    [isRunning, isStopped, button.textContent] = [true, false, "Stop"];
    const matchesMax = matches + PAGE_ENTRIES;
    try {
      for (let hasMore = true; hasMore && matches < matchesMax && !isStopped;) {
        hasMore = await step(matchesMax);
        const extent = hasMore ? `the first ${number(searched)} of ${keysText(total)}`
          : `all ${keysText(searched)}`;
        progress.textContent = `Found ${number(matches)} in ${extent}`;
        button.hidden = !hasMore;
      }
    } catch (error) {
      progress.replaceChildren(span("wrong", messageOf(error)));
    }
    [isRunning, button.textContent] = [false, "Continue"];
  }

  run();
}

function clearKeys() {
  listing?.stop.abort();
  listing = undefined;
  if ($("found").contains($("detail"))) closeKey();
  for (const id of ["found", "count", "find-wrong"]) $(id).replaceChildren();
}

/** The part of the URL that chooses the rows. */
function listingUrl() {
  const { prefix, search, revision } = urlFields("keys");
  return urlOf("keys", { prefix, search, revision });
}

/** Shows what the URL names. */
function showKeys() {
  keyToReopen = undefined;
  field("past").value = field("revision").value || field("past").max;
  if (listing?.url !== listingUrl()) listKeys();
  const { key } = urlFields("keys");
  if (!listing || key === keyShownIn("keys")) return;
  if (key === undefined) {
    closeKey();
    return;
  }
  // The tree may have the key on a late page, or not at all, so it gets a row above the tree.
  if (!findKeyButton("keys", key)) {
    $("found").querySelector(".linked")?.remove();
    $("found").prepend(keyRow(listing.query, key, key));
    $("found").firstElementChild?.classList.add("linked");
  }
  findKeyButton("keys", key)?.click();
}

/** Shows what the form asks for. */
function findKeys() {
  keyToReopen = keyShownIn("keys") ?? keyToReopen;
  changeUrl("keys", controlFields("keys"));
  changeUrl("keys", { key: undefined }, false);
  listKeys();
}

async function listKeys() {
  clearKeys();
  const [text, revision] = [field("search").value, Number(field("revision").value)];
  const stop = new AbortController();
  const query = { prefix: urlFields("keys").prefix ?? "", revision, signal: stop.signal };
  listing = { url: listingUrl(), query, stop };
  // A limit can make the first read wait.
  $("count").textContent = "Loading…";
  try {
    const total = await countKeys(query);
    $("count").textContent = keysText(total) + (revision ? ` at revision ${number(revision)}` : "");
    if (text) search(query, text, total);
    else addPage($("found"), query, query.prefix, 0);
  } catch (error) {
    if (query.signal.aborted) return;
    $("count").textContent = "";
    $("find-wrong").textContent = messageOf(error) + hintFor(error);
  }
}

/** @param {unknown} error */
function hintFor(error) {
  if (!(error instanceof Refusal)) return "";
  if (error.isLimited) return ". Limits also apply to the console, even for root.";
  return error.message.endsWith("permission denied") ? ". Enter a prefix that you may read." : "";
}

/** Fits the slider to the revisions that the member has. */
function drawRevisionSlider() {
  const [status, slider] = [ownStatus(), field("past")];
  if (!status) return;
  slider.min = String(Math.max(1, status.compacted));
  slider.max = String(status.revision);
  slider.value = field("revision").value || slider.max;
}

$("past").addEventListener("input", () => {
  const { value, max } = field("past");
  field("revision").value = value === max ? "" : value;
});
$("past").addEventListener("change", findKeys);
$("revision").addEventListener("input", () => {
  field("past").value = field("revision").value || field("past").max;
});
$("find").addEventListener("submit", (event) => { event.preventDefault(); findKeys(); });
