// Turns keys, values and numbers into text.

const SHOWN_BYTES_MAX = 64 * 1024;
const DUMP_BYTES_MAX = 4096;

/**
 * The text of the first bytes, or null if they are not UTF-8.
 * @param {Uint8Array} bytes
 * @param {number} bytesMax
 */
function asText(bytes, bytesMax) {
  const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
  try {
    return strict.decode(bytes.subarray(0, bytesMax), { stream: bytes.length > bytesMax });
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes */
const asHex = (bytes, separator = "") =>
  Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(separator);

/** @type {Record<string, string>} */
const ESCAPES = { "\n": "\\n", "\t": "\\t", "\r": "\\r", "\0": "\\0" };

/**
 * Makes invisible characters visible, and those that change the direction of text.
 * @param {string} text
 */
function visible(text, keepsLines = false) {
  return text.split(/([\p{Cc}\p{Cf}\p{Zl}\p{Zp}])/u).map((part, place) => {
    if (place % 2 === 0 || (keepsLines && (part === "\n" || part === "\t"))) return part;
    return span("esc", ESCAPES[part] ?? `\\u{${part.codePointAt(0)?.toString(16)}}`);
  });
}

/** The first bytes on one line, as text or in hexadecimal. @param {Uint8Array} bytes */
function preview(bytes, bytesMax = 200) {
  const text = asText(bytes, bytesMax);
  const head = text === null ? span("esc", `0x${asHex(bytes.subarray(0, bytesMax))}`)
    : visible(text);
  return el("bdi", {}, head, bytes.length > bytesMax ? "…" : "");
}

/** @param {Key} key */
const shownKey = (key) => preview(bytesOf(key), 1024);
/** A key that ends in a slash has no name inside its folder. @param {Key} name */
const shownName = (name) => (name ? shownKey(name) : span("dim", "(no name)"));
/** @param {unknown} it */
const shownText = (it) => shownKey(keyOf(typeof it === "string" ? it : JSON.stringify(it)));

/** A value as lines: indented JSON, plain text, or a hex dump. @param {Uint8Array} bytes */
function linesOf(bytes) {
  const text = asText(bytes, SHOWN_BYTES_MAX);
  const hidden = bytes.length - (text === null ? DUMP_BYTES_MAX : SHOWN_BYTES_MAX);
  const note = hidden > 0 ? [`… ${number(hidden)} more bytes`] : [];
  if (text === null) return [...dump(bytes.subarray(0, DUMP_BYTES_MAX)), ...note];
  if (/^\s*[[{]/.test(text) && hidden <= 0) {
    try {
      const parsed = JSON.stringify(JSON.parse(text), null, 2);
      // Large numbers lose digits in JavaScript, so such JSON is shown unformatted.
      if (parsed.replace(/\s/g, "") === text.replace(/\s/g, "")) return parsed.split("\n");
    } catch { /* It only looked like JSON. */ }
  }
  return [...text.split("\n"), ...note];
}

/** @param {Uint8Array} bytes */
function dump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.subarray(at, at + 16);
    const text = Array.from(row, (it) => (it > 31 && it < 127 ? String.fromCharCode(it) : "·"));
    const offset = at.toString(16).padStart(4, "0");
    lines.push(`${offset}  ${asHex(row, " ").padEnd(49)}${text.join("")}`);
  }
  return lines;
}

/**
 * The difference of two lists of lines: everything between their common start and end.
 * @param {string[]} before
 * @param {string[]} now
 */
function diff(before, now) {
  let start = 0;
  while (start < before.length && start < now.length && before[start] === now[start]) start += 1;
  let end = 0;
  const rest = Math.min(before.length, now.length) - start;
  while (end < rest && before.at(-1 - end) === now.at(-1 - end)) end += 1;
  /** @type {(kind: string, sign: string) => (text: string) => HTMLElement} */
  const line = (kind, sign) => (text) => span(kind, sign, visible(text, true), "\n");
  return [
    ...now.slice(0, start).map(line("", "  ")),
    ...before.slice(start, before.length - end).map(line("removed", "- ")),
    ...now.slice(start, now.length - end).map(line("added", "+ ")),
    ...now.slice(now.length - end).map(line("", "  ")),
  ];
}

/** @param {number | string} value */
const number = (value) => Number(value).toLocaleString("en-US", { maximumFractionDigits: 0 });
/** @param {number} count @param {string} noun */
const countOf = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
/** @param {number} count */
const keysText = (count) => countOf(count, "key");
/** @param {number} seconds */
const periodText = (seconds) =>
  (seconds < 120 ? `${number(seconds)} s` : `${number(seconds / 60)} min`);
/** @type {(value?: number, text?: (value: number) => string) => HTMLElement} */
const figureCell = (value = 0, text = number) => cell(value ? "n" : "n dim", text(value));
const compareNames = new Intl.Collator("en", { numeric: true }).compare;
/** @param {string} id */
const leaseName = (id) => BigInt(id).toString(16);

/** @param {number} [value] */
function rateText(value) {
  if (value === undefined) return "–";
  return value < 10 ? value.toFixed(1) : number(value);
}

/** @param {number} bytes */
function sizeText(bytes) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let value = bytes;
  let unit = 0;
  while (value >= 1000 && unit < 4) { value /= 1000; unit += 1; }
  return `${value < 10 && unit ? value.toFixed(1) : Math.round(value)} ${units[unit]}`;
}

/** @param {number} [seconds] */
function timeText(seconds) {
  if (seconds === undefined) return "–";
  if (seconds < 0.001) return `${Math.round(seconds * 1e6)} µs`;
  if (seconds < 1) return `${(seconds * 1e3).toFixed(seconds < 0.01 ? 1 : 0)} ms`;
  return `${seconds.toFixed(1)} s`;
}
