// The login, the choice of a view, and the polling loop.

const POLL_INTERVAL_MS = 2000;
/** For the charts and the clients. */
const SLOW_POLL_INTERVAL_MS = 5000;
const VIEWS = ["overview", "keys", "space", "clients", "services", "leases", "watches"];

/** Before the first response from the server, only the login is shown. */
function currentView() {
  if (!cluster) return "login";
  return VIEWS.find((view) => location.hash === `#${view}`) ?? "overview";
}

function showView() {
  const view = currentView();
  for (const id of [...VIEWS, "login"]) $(id).hidden = id !== view;
  $("bar").hidden = !cluster;
  $("leave").hidden = !token;
  for (const link of all("#nav a")) {
    link.ariaCurrent = link.getAttribute("href") === `#${view}` ? "page" : null;
  }
  if (view === "keys" && !listing) findKeys();
  if (view === "services") refreshServices();
  if (view === "leases") showLeases();
  if (view === "overview") refreshSamples();
  if (view === "space") refreshSpace();
  if (view === "clients") showClients();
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
  closeKey();
  clearKeys();
  clearUsage();
  stopFollowing();
  serviceRead?.abort();
  const shown = "tbody, #events, #tiles, #charts, #alarms, #where, #lease-count, "
    + "#service-count, #service-note, #service-wrong, #store, #path, #map, #legend, #client-count";
  for (const node of all(shown)) node.replaceChildren();
  $("unreachable").hidden = true;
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
    now.members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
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
  if (view === "clients" && !usageReads.has(view) && !isSelecting) await refreshClients();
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
$("leave").addEventListener("click", () => showLogin(""));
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
