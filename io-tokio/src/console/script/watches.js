// The watches of each member, and a live view of a prefix.

const EVENTS_MAX = 200;

/** @type {{prefix: Key, stop: AbortController} | undefined} */
let following;

/** @param {ClusterStatus} status */
function drawWatches({ members }) {
  tableBody("watch-table").replaceChildren(...withTitles("watch-table", members.map(watchRow)));
}

/** @param {Member} member */
function watchRow(member) {
  const { vitals } = member;
  if (!vitals) {
    const reason = member.etcd ? NOT_SHOWN : "unreachable";
    return el("tr", {}, nameCell(member), el("td", { colspan: 4, class: "n dim" }, reason));
  }
  return el("tr", {}, nameCell(member), cell("n", number(vitals.streams)),
    cell("n", number(vitals.watchers)), cell("n", number(vitals.watchersBehind)),
    cell("n", rateText(memberRates.get(member.id)?.events)));
}

/** @param {WatchEvent} event */
function eventRow(event) {
  const { isDeleted, revision, value } = versionOf(event);
  return el("li", { class: isDeleted ? "deleted" : "put" }, span("dim", number(revision)),
    span("what", isDeleted ? "delete" : "put"), shownKey(atob(event.kv.key)), preview(value));
}

function stopFollowing() {
  following?.stop.abort();
  following = undefined;
  $("follow-go").textContent = "Follow";
}

/** Follows the prefix in the URL, if it has one. */
async function showFollowed() {
  const { prefix } = urlFields("watches");
  if (prefix === following?.prefix) return;
  stopFollowing();
  if (prefix === undefined) return;
  following = { prefix, stop: new AbortController() };
  const { signal } = following.stop;
  $("follow-go").textContent = "Stop";
  $("follow-wrong").textContent = "";
  $("events").replaceChildren();
  try {
    await watch(rangeOf(prefix), signal, (events) => {
      $("events").prepend(...events.slice(-EVENTS_MAX).map(eventRow).reverse());
      while ($("events").childElementCount > EVENTS_MAX) $("events").lastChild?.remove();
    });
  } catch (error) {
    if (signal.aborted) return;
    stopFollowing();
    $("follow-wrong").textContent = messageOf(error);
  }
}

$("follow").addEventListener("submit", (event) => {
  event.preventDefault();
  changeUrl("watches", { prefix: following ? undefined : keyOf(field("follow-prefix").value) });
  showFollowed();
});
