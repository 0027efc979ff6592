// The value and history of one key, shown below the row where it was clicked.

/** @typedef {ReturnType<typeof versionOf>} Version */
/** @typedef {{key: Key, stop: AbortController, versions: Version[], asOf: number,
 *   chosen?: number}} OpenKey */

const HISTORY_MAX = 500;

/** @type {OpenKey | undefined} */
let openedKey;

function closeKey() {
  openedKey?.stop.abort();
  openedKey = undefined;
  const row = $("detail").closest("tr");
  // It waits outside the lists, whose rows are replaced.
  document.body.append($("detail"));
  row?.remove();
  $("detail").hidden = true;
  for (const id of ["key", "key-wrong", "facts", "value", "history", "history-note"]) {
    $(id).replaceChildren();
  }
  for (const button of all(".key-button")) button.ariaExpanded = "false";
}

/** The key whose detail is in this view. @param {string} view */
const keyShownIn = (view) => ($(view).contains($("detail")) ? openedKey?.key : undefined);

/** @param {string} view @param {Key} key @returns {?HTMLElement} */
const findKeyButton = (view, key) => $(view).querySelector(`[data-key="${btoa(key)}"]`);

/**
 * A button that opens and closes the detail of a key.
 * @param {string} view
 * @param {UrlFields & {key: Key}} fields Those of the URL while the key is open.
 * @param {Child} label
 * @param {(button: HTMLElement) => void} open
 */
function keyButton(view, fields, label, open) {
  const click = () => {
    const [wasOpen, top] = [button.ariaExpanded === "true", button.getBoundingClientRect().top];
    if (wasOpen) closeKey();
    else open(button);
    changeUrl(view, wasOpen ? { key: undefined } : fields);
    // A detail that closed further up must not move this button away from the pointer.
    scrollBy(0, button.getBoundingClientRect().top - top);
    if (!wasOpen) $("detail").scrollIntoView({ block: "nearest" });
  };
  const attributes = { type: "button", class: "key-button", "aria-expanded": "false", click };
  const button = el("button", attributes, label);
  button.dataset.key = btoa(fields.key);
  return button;
}

/**
 * Shows the history of a key: its value at the oldest revision kept, then all changes since,
 * including new ones.
 * @param {Key} key
 * @param {HTMLElement} button
 * @param {HTMLElement} parent
 * @param {number} asOf The revision to show first, or 0 for the newest.
 */
async function openKey(key, button, parent, asOf) {
  closeKey();
  /** @type {OpenKey} */
  const own = { key, stop: new AbortController(), versions: [], asOf: asOf || Infinity };
  openedKey = own;
  button.ariaExpanded = "true";
  parent.append($("detail"));
  $("detail").hidden = false;
  $("key").replaceChildren(shownKey(key));
  $("value").replaceChildren(span("dim", "Loading…"));
  const { signal } = own.stop;
  const oldest = String(Math.max(1, ownStatus()?.compacted ?? 1));
  try {
    const { kvs } = await range({ key: btoa(key), revision: oldest }, signal);
    own.versions = kvs.map((kv) => versionOf({ kv }));
    await watch({ key: btoa(key), start_revision: oldest }, signal, (events) => {
      for (const version of events.map(versionOf)) {
        if (version.revision !== own.versions.at(-1)?.revision) own.versions.push(version);
      }
      own.versions.splice(0, own.versions.length - HISTORY_MAX);
      drawKey(own);
    });
  } catch (error) {
    if (signal.aborted) return;
    $("key-wrong").textContent = messageOf(error);
    // A limit of watches takes only the history away.
    const read = await range({ key: btoa(key), revision: asOf }, signal).catch(() => undefined);
    if (signal.aborted) return;
    own.versions = read?.kvs.map((kv) => versionOf({ kv })) ?? [];
    $("history-note").textContent = "incomplete";
    drawKey(own);
  }
}

/** @param {WatchEvent} event */
function versionOf({ type, kv }) {
  return {
    revision: Number(kv.mod_revision), created: Number(kv.create_revision ?? 0),
    version: Number(kv.version ?? 0), lease: kv.lease, isDeleted: type === "DELETE",
    value: bytesOf(atob(kv.value ?? "")),
  };
}

/** @param {OpenKey} own */
function drawKey(own) {
  const { versions } = own;
  const chosen = versions.findLastIndex((it) => it.revision <= (own.chosen ?? own.asOf));
  const now = versions[chosen];
  const facts = !now ? [] : [
    ["Mod revision", number(now.revision)],
    ["Create revision", now.created ? number(now.created) : "–"],
    ["Version", now.isDeleted ? "deleted" : number(now.version)],
    ["Size", sizeText(now.value.length)],
    ["Lease", now.lease ? leaseLink(now.lease) : "none"]];
  $("facts").replaceChildren(
    ...facts.map(([name, value]) => el("div", {}, el("dt", {}, name), el("dd", {}, value))));
  drawValue(now, own.chosen ? versions[chosen - 1] : undefined);
  $("history").replaceChildren(...versions.map((it, place) => {
    const written = it.version === 1 ? "created" : `version ${number(it.version)}`;
    return el("li", {}, el("button", {
      type: "button", class: it.isDeleted ? "deleted" : "put",
      "aria-current": place === chosen ? "true" : undefined,
      click: () => { own.chosen = it.revision; drawKey(own); },
    }, span("", number(it.revision)), span("what", it.isDeleted ? "deleted" : written),
    preview(it.value)));
  }).reverse());
  if (versions.length === HISTORY_MAX) $("history-note").textContent = `newest ${HISTORY_MAX} only`;
}

/** @param {Version} [now] @param {Version} [before] The version to compare with. */
function drawValue(now, before) {
  $("value-title").textContent = "Value";
  const absence = $("key-wrong").textContent ? "not read" : "no such key";
  if (!now) $("value").replaceChildren(span("dim", absence));
  else if (now.isDeleted) $("value").replaceChildren(span("dim", "deleted"));
  else if (before && !before.isDeleted) {
    $("value-title").append(`, compared with revision ${number(before.revision)}`);
    $("value").replaceChildren(...diff(linesOf(before.value), linesOf(now.value)));
  } else $("value").replaceChildren(...visible(linesOf(now.value).join("\n"), true));
}
