// An application with Node's package etcd3. program.go drives it, and describes the lines.

const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Etcd3 } = require("etcd3");

const LOCK_TTL_SECONDS = 5;
const THINK_MILLISECONDS = 300;
const [endpoints, password] = process.argv.slice(-2);

/** @typedef {(key: string, value: string) => Promise<string | void>} Method */

/**
 * @param {string} id
 * @returns {Record<string, Method>}
 */
function openApplication(id) {
  const client = new Etcd3({
    hosts: endpoints.split(","),
    auth: password ? { username: "root", password } : undefined,
    // Clients with equal options would share their connections. This option has no other effect.
    grpcOptions: { "applications.client": id },
  });
  /** @type {Map<string, import("etcd3").Lock>} */
  const locks = new Map();
  /** @type {Promise<Error | undefined>} */
  let watched;
  return {
    async get(key) {
      return (await client.get(key).exec()).header.member_id;
    },
    async put(key, value) {
      await client.put(key).value(value);
    },
    async increment(key) {
      await client.stm().transact(async (transaction) => {
        const count = (await transaction.get(key).number()) ?? 0;
        await sleep(THINK_MILLISECONDS);
        await transaction.put(key).value(count + 1);
      });
    },
    async lock(name) {
      locks.set(name, await client.lock(name).ttl(LOCK_TTL_SECONDS).acquire());
    },
    async unlock(name) {
      await locks.get(name)?.release();
    },
    watch(key) {
      const watcher = client.watch().key(key).watcher();
      watched = new Promise((resolve) => {
        watcher.on("put", () => resolve(undefined)).on("error", resolve);
      });
      return new Promise((resolve, reject) => {
        watcher.on("connected", (created) => resolve(created.header.member_id)).on("error", reject);
      });
    },
    async await_event() {
      const error = await watched;
      if (error) throw error;
    },
  };
}

/** @type {Record<string, Record<string, Method>>} */
const applications = {};

createInterface({ input: process.stdin }).on("line", async (line) => {
  const [call, id, method, key, ...value] = line.split(" ");
  applications[id] ??= openApplication(id);
  try {
    console.log(call, "ok", (await applications[id][method](key, value.join(" "))) ?? "");
  } catch (error) {
    console.log(call, "error", String(error).replaceAll("\n", " "));
  }
});
