// The URL names the view and what it shows, as in `#keys?prefix=a/&key=a/%FF`.
//
// Values are bytes, which `URLSearchParams` would turn into text.

/** @typedef {Record<string, Key | undefined>} UrlFields */

const VIEWS = ["overview", "keys", "space", "clients", "limits", "services", "leases", "watches"];

/** A view keeps its fields while another one is shown. @type {Map<string, UrlFields>} */
const viewFields = new Map();

const viewInUrl = () => VIEWS.find((it) => location.hash.split("?")[0] === `#${it}`) ?? "overview";
/** @param {string} view */
const urlFields = (view) => viewFields.get(view) ?? {};

/** @param {Key} value */
const escapeBytes = (value) =>
  value.replace(/[^\w/.~:@-]/g, (byte) => `%${asHex(bytesOf(byte)).toUpperCase()}`);
/** @param {string} text @returns {Key} */
const unescapeBytes = (text) =>
  text.replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));

/** @param {string} view @param {UrlFields} fields */
function urlOf(view, fields) {
  const pairs = Object.entries(fields)
    .flatMap(([name, value]) => (value === undefined ? [] : `${name}=${escapeBytes(value)}`));
  return pairs.length ? `#${view}?${pairs.join("&")}` : `#${view}`;
}

/** The controls of a view that the URL records. @param {string} view */
const controlsOf = (view) => /** @type {HTMLInputElement[]} */ (all(`#${view} [data-field]`));

/** Takes the fields from the URL, and sets the view's controls to them. */
function readUrl() {
  const pairs = [...location.hash.matchAll(/[?&](\w+)=([^&]*)/g)];
  const fields = Object.fromEntries(pairs.map(([, name, value]) => [name, unescapeBytes(value)]));
  viewFields.set(viewInUrl(), fields);
  for (const control of controlsOf(viewInUrl())) {
    const value = fields[control.dataset.field ?? ""];
    control.value = value === undefined ? control.defaultValue ?? ""
      : new TextDecoder().decode(bytesOf(value));
  }
}

/**
 * Records a change of a view in the URL.
 * @param {string} view
 * @param {UrlFields} changes
 * @param {boolean} isStep Whether Back undoes it. What the page does by itself is no step.
 */
function changeUrl(view, changes, isStep = true) {
  const before = urlFields(view);
  if (Object.entries(changes).every(([name, value]) => before[name] === value)) return;
  viewFields.set(view, { ...before, ...changes });
  if (view !== viewInUrl()) return;
  history[isStep ? "pushState" : "replaceState"](null, "", urlOf(view, urlFields(view)));
}

/** The values of a view's controls, without defaults. @param {string} view @returns {UrlFields} */
const controlFields = (view) =>
  Object.fromEntries(controlsOf(view).map(({ dataset, value, defaultValue = "" }) =>
    [dataset.field, value === defaultValue ? undefined : keyOf(value)]));
