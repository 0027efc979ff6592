// The login, the choice of a view, and the polling loop.

const POLL_INTERVAL_MS = 2000;
/** For the charts, the clients and the limits. */
const SLOW_POLL_INTERVAL_MS = 5000;

/** Before the first response from the server, only the login is shown. */
const currentView = () => (cluster ? viewInUrl() : "login");

/** Shows what the URL names. */
function showView() {
  readUrl();
  const view = currentView();
  for (const id of [...VIEWS, "login"]) $(id).hidden = id !== view;
  $("bar").hidden = !cluster;
  $("leave").hidden = !token;
  for (const link of all("#nav a")) {
    link.ariaCurrent = link.getAttribute("href") === `#${view}` ? "page" : null;
  }
  // It tells the entries of the browser's history apart.
  const name = all("#nav [aria-current]")[0]?.textContent;
  document.title = name ? `${name} · Quorate` : "Quorate";
  if (view === "keys") showKeys();
  if (view === "services") showServices();
  if (view === "leases") showLeases();
  if (view === "overview") refreshSamples();
  if (view === "space") refreshSpace();
  if (view === "clients") showClients();
  if (view === "limits") showLimits();
  if (view === "watches") showFollowed();
  draw();
}

function draw() {
  if (!cluster) return;
  const own = cluster.members.find((member) => member.id === cluster?.member);
  $("where").replaceChildren("cluster ", el("b", { class: "mono" }, cluster.cluster),
    "  ·  as seen by ", el("b", {}, own?.name ?? cluster.member));
  drawAlarms(cluster);
  drawRevisionSlider();
  $("store").replaceChildren(...own?.vitals ? ["Store ", quotaBar(own.vitals)] : []);
  if (currentView() === "overview") drawOverview(cluster);
  if (currentView() === "watches") drawWatches(cluster);
}

/** Removes all that the last user saw. @param {string} reason */
function showLogin(reason) {
  token = "";
  cluster = undefined;
  keyToReopen = undefined;
  samples.length = 0;
  openFolders.clear();
  viewFields.clear();
  closeKey();
  clearKeys();
  clearUsage();
  stopFollowing();
  serviceRead?.abort();
  const shown = "tbody, #events, #tiles, #charts, #latencies, #limit-effects, #alarms, #where, "
    + "#lease-count, #lease-wrong, #follow-wrong, "
    + "#service-count, #service-note, #service-wrong, #store, #path, #map, #legend, #client-count";
  for (const node of all(shown)) node.replaceChildren();
  $("unreachable").hidden = true;
  $("limit-notice").hidden = true;
  $("login-wrong").textContent = reason;
  showView();
  $("user").focus();
}

async function poll() {
  const sentToken = token;
  try {
    /** @type {ClusterStatus} */
    const now = { ...await call("vitals"), seconds: performance.now() / 1000 };
    // The user has logged out meanwhile.
    if (token !== sentToken) return;
    now.members.sort((a, b) => compareNames(a.name, b.name));
    const before = cluster;
    cluster = now;
    $("unreachable").hidden = true;
    if (before) {
      updateRates(before, now);
      draw();
    } else showView();
  } catch (error) {
    if (error instanceof Refusal && error.needsLogin) return;
    $("unreachable").textContent = `Cannot reach this member: ${messageOf(error)}`;
    $("unreachable").hidden = false;
  }
}

async function tick() {
  if (!document.hidden && $("login").hidden) {
    await poll();
    if (currentView() === "services") await refreshServices();
    if (currentView() === "leases") await refreshLeases();
  }
  setTimeout(tick, POLL_INTERVAL_MS);
}

async function slowTick() {
  const view = document.hidden ? "" : currentView();
  if (view === "overview") await refreshSamples();
  // New rows would end the selection of a user who copies an address.
  const isSelecting = getSelection()?.type === "Range";
  const mayRefresh = !usageReads.has(view) && !isSelecting;
  if (view === "clients" && mayRefresh) await refreshClients();
  if (view === "limits" && mayRefresh) await refreshLimits();
  setTimeout(slowTick, SLOW_POLL_INTERVAL_MS);
}

$("login-form").addEventListener("submit", async (event) => {
  event.preventDefault();
  const [name, password] = [field("user").value, field("password").value];
  field("password").value = "";
  $("login-wrong").textContent = "";
  try {
    token = (await call("v3/auth/authenticate", { name, password })).token;
    await poll();
  } catch (error) {
    $("login-wrong").textContent = messageOf(error);
  }
});
$("leave").addEventListener("click", () => {
  // The URL may name a key. After an expired session it stays, so that the login returns there.
  history.replaceState(null, "", `#${viewInUrl()}`);
  showLogin("");
});
for (const link of /** @type {HTMLAnchorElement[]} */ (all("#nav a"))) {
  link.addEventListener("click", (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    // The view comes back as it was left.
    const view = link.hash.slice(1);
    if (view !== viewInUrl()) history.pushState(null, "", urlOf(view, urlFields(view)));
    showView();
  });
}
$("theme").addEventListener("click", () => {
  const isDark = matchMedia("(prefers-color-scheme: dark)").matches;
  const now = document.documentElement.dataset.theme ?? (isDark ? "dark" : "light");
  document.documentElement.dataset.theme = now === "dark" ? "light" : "dark";
});
window.addEventListener("hashchange", showView);

// So that the document's text has only the messages that it shows, not all that it could show.
document.currentScript?.remove();
tick();
slowTick();
