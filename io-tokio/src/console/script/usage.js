// Reads the lists that need the role root: prefixes, clients and limits. They omit zeros.

/** @typedef {Partial<Record<"keys" | "live_bytes" | "history_bytes" | "writes" | "written_bytes",
 *   number>>} Sizes */
/** @typedef {{prefix?: string, is_key?: boolean, sizes?: Sizes}} PrefixRow */
/** @typedef {{seconds?: number, absent?: {name?: string, reason?: string}[]}} Coverage */
/** @typedef {Coverage & {total?: Sizes, rows?: PrefixRow[], revision: number}} Prefixes */

/** The refusal of a user who is not root, so that it is asked for once. @type {unknown} */
let usageDenial;
/** The views that wait for a response. @type {Map<string, AbortController>} */
const usageReads = new Map();
/** @type {Promise<unknown>} */
let lastPrefixRead = Promise.resolve();

/** @param {string} path @param {object} request @param {AbortSignal} signal */
async function callAsRoot(path, request, signal) {
  if (usageDenial) throw usageDenial;
  return call(path, request, signal).catch((error) => {
    if (error.isDenied) usageDenial = new Error("This view needs a login with the role root.");
    throw usageDenial ?? error;
  });
}

/**
 * The member walks all keys below the prefix, so the page sends one such request at a time.
 * @param {Key} prefix
 * @param {{rows_max: number, seconds?: number}} options
 * @param {AbortSignal} signal
 * @returns {Promise<Prefixes>}
 */
function readPrefixes(prefix, options, signal) {
  const read = () => callAsRoot("prefixes", { ...options, prefix: btoa(prefix) }, signal);
  const response = lastPrefixRead.then(read, read);
  lastPrefixRead = response;
  return response;
}

/**
 * Shows a view's content once it is drawn, or else the error.
 * @param {string} view
 * @param {(seconds: number, signal: AbortSignal) => Promise<Coverage>} readAndDraw
 */
async function loadUsage(view, readAndDraw) {
  usageReads.get(view)?.abort();
  const read = new AbortController();
  usageReads.set(view, read);
  const seconds = Number(urlFields(view).seconds ?? 0);
  /** @type {Child[]} */
  let problems;
  let hasFailed = false;
  try {
    const { absent = [] } = await readAndDraw(seconds, read.signal);
    problems = absent.map(({ name = "a member", reason = "" }) =>
      el("p", {}, shownText(`The calls to ${name} are not all counted: ${reason}`)));
  } catch (error) {
    [problems, hasFailed] = [[messageOf(error)], true];
  }
  if (read.signal.aborted) return;
  usageReads.delete(view);
  $(`${view}-wrong`).replaceChildren(...problems);
  $(`${view}-content`).hidden = hasFailed;
  $(view).ariaBusy = null;
}

function clearUsage() {
  for (const read of usageReads.values()) read.abort();
  usageReads.clear();
  usageDenial = undefined;
  spacePrefix = undefined;
  for (const view of ["space", "clients", "limits"]) {
    $(`${view}-content`).hidden = true;
    $(`${view}-wrong`).replaceChildren();
  }
}
