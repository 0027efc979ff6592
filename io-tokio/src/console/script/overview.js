// The status of the cluster: alarms, tiles, charts and the table of members.

/** @typedef {"term" | "committed" | "applied" | "revision" | "compacted" | "keys" | "dbSize"
 *   | "dbSizeInUse" | "leases" | "watchers" | "watchersBehind" | "streams" | "writes" | "reads"
 *   | "events" | "syncs" | "syncSeconds" | "slowApplies"} Figure */
/** @typedef {{lagSeconds: number, oldestRevision: number, newestRevision: number, gaps: number}}
 *   Backup */
/** @typedef {Record<Figure, number> & {role: string, version: string, leader: ?string,
 *   isDiskLow: boolean, backup?: ?Backup}} MemberStatus */
/** @typedef {{id: string, name: string, clientURLs: string[], vitals?: MemberStatus,
 *   etcd?: {role: string, version: string}, trouble?: string}} Member */
/** @typedef {{cluster: string, member: string, members: Member[], seconds: number,
 *   plan: ?{voters: number, votersWanted: number, next: string},
 *   alarms: {member: string, alarm: string}[]}} ClusterStatus */
/** @typedef {{writes: number, reads: number, events: number, sync?: number}} Rates */

const SAMPLES_MAX = 120;
const BACKUP_LAG_SECONDS_MAX = 5;

/** The last response; none before the login. @type {ClusterStatus | undefined} */
let cluster;
/** @type {Map<string, Rates>} */
const memberRates = new Map();
/** The rates of the cluster, oldest first. @type {Rates[]} */
const samples = [];

const ownStatus = () => cluster?.members.find((it) => it.id === cluster?.member)?.vitals;

/**
 * Writes are applied by all members alike, while reads are counted by each member for itself.
 * @param {ClusterStatus} before
 * @param {ClusterStatus} now
 */
function addSample(before, now) {
  const total = { writes: 0, reads: 0, events: 0 };
  memberRates.clear();
  for (const { id, vitals } of now.members) {
    const then = before.members.find((member) => member.id === id)?.vitals;
    if (!vitals || !then) continue;
    /** @param {Figure} name */
    const grown = (name) => Math.max(0, vitals[name] - then[name]);
    /** @param {Figure} name */
    const rate = (name) => grown(name) / (now.seconds - before.seconds);
    const sync = grown("syncs") ? grown("syncSeconds") / grown("syncs") : undefined;
    const own = { reads: rate("reads"), events: rate("events"), writes: rate("writes"), sync };
    memberRates.set(id, own);
    total.writes = Math.max(total.writes, own.writes);
    total.events = Math.max(total.events, own.events);
    total.reads += own.reads;
  }
  samples.push(total);
  samples.splice(0, samples.length - SAMPLES_MAX);
}

/** @type {Record<string, string>} */
const ALARMS = {
  NOSPACE: "the database is full, so writes are refused. Delete keys or compact, then disarm " +
    "the alarm.",
  CORRUPT: "its data differs from the other members', so it answers no requests. A snapshot " +
    "from the leader repairs it and ends the alarm.",
};
const DISK_LOW = "its disk is nearly full. The other members go on without it while they are a " +
  "majority. Free space there: it then catches up by itself.";
const DISKS_LOW = "too few members have disk space left, so writes are refused. Free space on " +
  "their disks: the alarm then ends by itself.";

/** @param {ClusterStatus} status */
function drawAlarms(status) {
  /** @param {string} title @param {string} text */
  const line = (title, text) => el("p", { class: "alarm" }, `${title}: `, span("", text));
  const full = status.members.filter((member) => member.vitals?.isDiskLow);
  $("alarms").replaceChildren(...status.alarms.map(({ member, alarm }) => {
    if (member === status.cluster) return line(`${alarm} on all members`, DISKS_LOW);
    const name = status.members.find((it) => it.id === member)?.name || member;
    return line(`${alarm} on ${name}`, ALARMS[alarm] ?? "");
  }), ...full.map(({ id, name }) => line(`Full disk on ${name || id}`, DISK_LOW)));
}

/** @param {ClusterStatus} status */
function drawOverview({ members, plan }) {
  $("plan").hidden = !plan;
  const wanted = plan?.votersWanted ? ` of ${plan.votersWanted}` : "";
  $("plan").textContent = plan && `Voters: ${plan.voters}${wanted}. The cluster ${plan.next}.`;
  drawTiles(members);
  $("charts").replaceChildren(chart("writes"), chart("reads"), chart("events"));
  const committed = Math.max(0, ...members.map((member) => member.vitals?.committed ?? 0));
  const rows = members.map((member) => memberRow(member, committed));
  tableBody("members").replaceChildren(...withTitles("members", rows));
}

/** @param {Member[]} members */
function drawTiles(members) {
  const leader = members.find((member) => (member.vitals ?? member.etcd)?.role === "leader");
  const down = members.filter((member) => !member.vitals && !member.etcd).length;
  const withoutEtcd = members.some((member) => member.etcd) ? ", without etcd's" : "";
  const term = leader?.vitals?.term ?? ownStatus()?.term ?? 0;
  /** @param {Figure} name */
  const own = (name) => ownStatus()?.[name] ?? 0;
  /** @param {Figure} name */
  const sum = (name) => members.reduce((total, it) => total + (it.vitals?.[name] ?? 0), 0);
  /** @param {string} name @param {string} value @param {string} note */
  const tile = (name, value, note, isBad = false) =>
    el("div", { class: isBad ? "tile bad" : "tile" }, el("div", { class: "name" }, name),
      el("div", { class: "number" }, value), el("div", { class: "note" }, note));
  $("tiles").replaceChildren(
    tile("Members", `${members.length - down} of ${members.length}`,
      down ? `${down} unreachable` : "all reachable", down > 0),
    tile("Leader", leader?.name ?? "none",
      leader ? `term ${number(term)}` : "writes are refused", !leader),
    tile("Revision", number(own("revision")),
      own("compacted") > 0 ? `compacted at ${number(own("compacted"))}` : "not compacted"),
    tile("Keys", number(own("keys")), `${sizeText(own("dbSizeInUse"))} in use`),
    tile("Leases", number(own("leases")), "active"),
    tile("Watches", number(sum("watchers")),
      `${number(sum("watchersBehind"))} lagging${withoutEtcd}`));
  const backups = members.flatMap((member) => member.vitals?.backup ?? []);
  if (backups.length) {
    const lag = Math.max(...backups.map((backup) => backup.lagSeconds));
    const value = lag < BACKUP_LAG_SECONDS_MAX ? "current" : `${number(Math.round(lag))} s late`;
    const written = leader?.vitals?.backup;
    const isBad = lag >= BACKUP_LAG_SECONDS_MAX || !written;
    $("tiles").append(tile("Backup", written ? value : "none", spanText(written), isBad));
  }
}

/** @param {Backup | null | undefined} backup The leader's. */
function spanText(backup) {
  if (!backup) return "no leader writes it";
  if (!backup.newestRevision) return "waits for a base";
  const gaps = backup.gaps ? `, ${number(backup.gaps)} earlier gaps` : "";
  return `revisions ${number(backup.oldestRevision)} to ${number(backup.newestRevision)}${gaps}`;
}

/** @param {"writes" | "reads" | "events"} name */
function chart(name) {
  const values = samples.map((sample) => sample[name]);
  const peak = Math.max(0, ...values);
  const title = el("div", { class: "top" }, span("number", rateText(values.at(-1))),
    span("dim", `${name}/s`), span("dim peak", `peak ${rateText(peak)}`));
  return el("div", { class: "chart" }, title, curve(values, peak));
}

/** @param {string} name @param {Record<string, string>} attributes */
function svg(name, attributes) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
  return node;
}

/** @param {number[]} values @param {number} peak */
function curve(values, peak) {
  const [width, height] = [240, 74];
  const step = width / Math.max(29, values.length - 1);
  const left = width - (values.length - 1) * step;
  const points = values.map((value, place) => {
    const y = height - 2 - (peak ? value / peak : 0) * (height - 10);
    return `${(left + place * step).toFixed(1)} ${y.toFixed(1)}`;
  }).join(" L");
  const viewBox = `0 0 ${width} ${height}`;
  const picture = svg("svg", { viewBox, preserveAspectRatio: "none", "aria-hidden": "true" });
  if (values.length > 1) {
    picture.append(
      svg("path", { class: "area", d: `M${left} ${height} L${points} L${width} ${height}Z` }),
      svg("path", { class: "line", d: `M${points}` }));
  }
  return picture;
}

/** @param {Member} member */
function nameCell({ id, name, clientURLs }) {
  return cell("", el("b", {}, name || "not started"),
    el("span", { class: "under mono", title: clientURLs.join(" ") }, id));
}

const NOT_SHOWN = "etcd shows its figures only to clients";

/** @param {string} program @param {string} version */
const programCell = (program, version) =>
  cell("", program, span("under", el("bdi", {}, visible(String(version)))));

/** @param {Member} member @param {number} committed The newest entry of the cluster. */
function memberRow(member, committed) {
  const { vitals, etcd, trouble = "" } = member;
  if (etcd) {
    return el("tr", {}, nameCell(member), cell("", span(`chip ${etcd.role}`, etcd.role)),
      programCell("etcd", etcd.version), el("td", { colspan: 8, class: "dim" }, NOT_SHOWN));
  }
  if (!vitals) {
    const reason = el("td", { colspan: 10 }, span("chip bad", "down"), " ", span("dim", trouble));
    return el("tr", {}, nameCell(member), reason);
  }
  const rates = memberRates.get(member.id);
  const lag = Math.max(0, committed - vitals.applied);
  const isBad = ["fenced", "without leader", "paused"].includes(vitals.role);
  return el("tr", {}, nameCell(member),
    cell("", span(`chip ${isBad ? "bad" : vitals.role}`, vitals.role)),
    programCell("Quorate", vitals.version),
    cell("n", number(vitals.applied), span("under", `of ${number(vitals.committed)}`)),
    cell("", meter(lag / 1000, lag >= 1000 ? "hot" : lag >= 100 ? "warm" : ""), number(lag)),
    cell("n", number(vitals.term)),
    cell("", meter(vitals.dbSize ? vitals.dbSizeInUse / vitals.dbSize : 0),
      `${sizeText(vitals.dbSizeInUse)} of ${sizeText(vitals.dbSize)}`),
    cell("n", rateText(rates?.reads)),
    cell("n", timeText(rates?.sync)),
    cell("n", number(vitals.watchers)),
    cell("n", number(vitals.slowApplies)));
}
