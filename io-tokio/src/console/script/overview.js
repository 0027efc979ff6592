// The status of the cluster: alarms, tiles and the table of members.

/** @typedef {"term" | "committed" | "applied" | "revision" | "compacted" | "keys" | "dbSize"
 *   | "dbSizeInUse" | "leases" | "watchers" | "watchersBehind" | "streams" | "writes" | "reads"
 *   | "sentEvents" | "syncs" | "syncSeconds" | "slowApplies"} Figure */
/** @typedef {{lagSeconds: number, oldestRevision: number, newestRevision: number, gaps: number}}
 *   Backup */
/** @typedef {Record<Figure, number> & {role: string, version: string, leader: ?string,
 *   isDiskLow: boolean, quota?: number, backup?: ?Backup}} MemberStatus */
/** @typedef {{id: string, name: string, clientURLs: string[], vitals?: MemberStatus,
 *   etcd?: {role: string, version: string}, trouble?: string}} Member */
/** @typedef {{cluster: string, member: string, members: Member[], seconds: number,
 *   plan: ?{voters: number, votersWanted: number, next: string},
 *   alarms: {member: string, alarm: string}[]}} ClusterStatus */
/** @typedef {{reads: number, events?: number, sync?: number}} Rates */

const BACKUP_LAG_SECONDS_MAX = 5;

/** The last response; none before the login. @type {ClusterStatus | undefined} */
let cluster = undefined;
/** @type {Map<string, Rates>} */
const memberRates = new Map();

const ownStatus = () => cluster?.members.find((it) => it.id === cluster?.member)?.vitals;

/** @param {ClusterStatus} before @param {ClusterStatus} now */
function updateRates(before, now) {
  memberRates.clear();
  for (const { id, vitals } of now.members) {
    const then = before.members.find((member) => member.id === id)?.vitals;
    if (!vitals || !then) continue;
    /** @param {Figure} name */
    const grown = (name) => Math.max(0, vitals[name] - then[name]);
    /** @param {Figure} name */
    const rate = (name) => grown(name) / (now.seconds - before.seconds);
    const sync = grown("syncs") ? grown("syncSeconds") / grown("syncs") : undefined;
    // Older releases do not count the events that they send.
    const events = "sentEvents" in vitals && "sentEvents" in then ? rate("sentEvents") : undefined;
    memberRates.set(id, { reads: rate("reads"), events, sync });
  }
}

/** @type {Record<string, string>} */
const ALARMS = {
  NOSPACE: "the database is full, so writes are refused. The view Space shows what fills it. " +
    "Delete keys or compact, then disarm the alarm.",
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
  drawCharts(members);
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

/** A member's size against its quota, which older releases omit. @param {MemberStatus} status */
function quotaBar({ dbSizeInUse, quota, isDiskLow }) {
  if (!quota) return span("quota", sizeText(dbSizeInUse));
  // A large write raises the alarm below the quota, and the alarm outlasts a compaction.
  const isRefusing = isDiskLow || cluster?.alarms.some(({ alarm }) => alarm === "NOSPACE");
  const kind = isRefusing ? "hot" : fullness(dbSizeInUse, quota);
  return span(`quota ${kind}`, meter(dbSizeInUse / quota, kind),
    `${sizeText(dbSizeInUse)} of ${sizeText(quota)}`);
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
    cell("", quotaBar(vitals), span("under", `${sizeText(vitals.dbSize)} on disk`)),
    cell("n", rateText(rates?.reads)),
    cell("n", timeText(rates?.sync)),
    cell("n", number(vitals.watchers)),
    cell("n", number(vitals.slowApplies)));
}
