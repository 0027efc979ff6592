// Calls to the member that serves the page, and etcd's keys and ranges.

/** @typedef {string} Key One character for each byte, as `atob` returns it. */
/** @typedef {{key: string, value?: string, mod_revision: string, create_revision?: string,
 *   version?: string, lease?: string}} KeyValue */
/** @typedef {{type?: string, kv: KeyValue}} WatchEvent */

let token = "";

/** A call that the member refused. */
class Refusal extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.needsLogin = status === 401 || message === "etcdserver: user name is empty";
    this.isDenied = status === 403;
    this.isLimited = status === 429;
  }
}

/** @param {unknown} error */
const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @param {string} path @param {object} body @param {AbortSignal} [signal] */
async function send(path, body, signal) {
  const response = await fetch(path, {
    method: "POST", body: JSON.stringify(body), signal,
    headers: { "Content-Type": "application/json", ...(token && { Authorization: token }) },
    credentials: "omit", cache: "no-store", redirect: "error",
  });
  if (response.ok) return response;
  const { message } = await response.json().catch(() => ({}));
  const refusal = new Refusal(response.status, message || response.statusText);
  if (refusal.needsLogin) showLogin(token ? "Your session has expired. Log in again." : "");
  throw refusal;
}

/** @param {string} path @param {AbortSignal} [signal] */
const call = async (path, body = {}, signal) => (await send(path, body, signal)).json();

/**
 * Reads are serializable: without a quorum, the page shows what this member knows.
 * @param {object} request
 * @param {AbortSignal} signal
 * @returns {Promise<{kvs: KeyValue[], count: number, more: boolean}>}
 */
async function range(request, signal) {
  const response = await call("v3/kv/range", { ...request, serializable: true }, signal);
  signal.throwIfAborted();
  const { kvs = [], count = 0, more = false } = response;
  return { kvs, count: Number(count), more };
}

/**
 * Watches until the signal.
 * @param {object} request
 * @param {AbortSignal} signal
 * @param {(events: WatchEvent[]) => void} onEvents
 */
async function watch(request, signal, onEvents) {
  const { body } = await send("v3/watch", { create_request: request }, signal);
  if (!body) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done || signal.aborted) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const { result, error } = JSON.parse(line);
      if (error) throw new Error(error.message);
      if (result.canceled) throw new Error(result.cancel_reason || "the watch was cancelled");
      onEvents(result.events ?? []);
    }
  }
}

/** @param {string} text @returns {Key} */
const keyOf = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** @param {string} binary One character for each byte. */
function bytesOf(binary) {
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < binary.length; at += 1) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** The first key after all keys with this prefix, or "\0" for none. @param {Key} prefix */
function prefixEnd(prefix) {
  const last = bytesOf(prefix).findLastIndex((byte) => byte < 0xff);
  return last < 0 ? "\0" : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}

/** The keys with a prefix, from one of them on. @param {Key} prefix */
const rangeOf = (prefix, from = prefix) =>
  ({ key: btoa(from || "\0"), range_end: btoa(prefixEnd(prefix)) });
