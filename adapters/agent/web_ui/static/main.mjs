// The web UI's entry point: feeds the agent's events into the model, and connects the model to the views.

import { Archive, RouteLookup } from "./api_client.mjs";
import { Details } from "./details.mjs";
import { byId, element, onFrame } from "./dom.mjs";
import { EventList } from "./event_list.mjs";
import { Feed } from "./feed.mjs";
import { clock, count, timeOfDay } from "./format.mjs";
import { keepFocusVisible, showFreshness } from "./freshness.mjs";
import { Graph } from "./graph.mjs";
import { showHeader } from "./header.mjs";
import { hostOf } from "./highlight.mjs";
import { Time } from "./history_slider.mjs";
import { listen } from "./keys.mjs";
import { showLegend } from "./legend.mjs";
import { Lists } from "./lists.mjs";
import { Model } from "./model.mjs";
import { Ranges } from "./ranges.mjs";
import * as place from "./url_fragment.mjs";

const THEMES = ["system", "light", "dark"];

const live = new Model(); // the latest state; shown unless the time slider is in the past
const model = new Model(); // what is shown
const state = {
  selected: null,
  staleReason: null, // why updates have stopped; empty while they arrive, and null before the first
  past: null, // the agent's response for the past map that is shown
  pastError: "", // why the map of the chosen time could not be loaded
  notice: "", // how the view differs from what the URL asked for
  routesRevision: 0,
};

const graph = new Graph(model, (thing) => {
  choose(thing);
  // The map must stay in view, so only the title of the details is revealed.
  if (thing && thing.section !== "lists") revealTitle();
});
const details = new Details(byId("details"), model, reveal);
const lists = new Lists(byId("list-tabs"), byId("table"), model, reveal, () => showAddress());
const ranges = new Ranges(byId("ranges"), model, choose);
const events = new EventList(reveal);
const archive = new Archive(showPast, (error) => {
  state.pastError = error;
  showTime();
});
const routeLookup = new RouteLookup(({ routes, error = "" }) => {
  model.hostRoutes = routes;
  if (!model.isPast) live.hostRoutes = routes;
  details.routesError = error && `The routes could not be loaded: ${error}`;
  graph.draw();
  details.show(state.selected);
});
const time = new Time(() => {
  Object.assign(state, { pastError: "", notice: "" });
  if (time.atMs === null) showLive();
  else archive.request(time.atMs, time.sinceMs);
  showAddress();
  showTime();
}, showTime);

// Update everything except the map itself, at most once per frame.
const showRest = onFrame(() => {
  showHeader(model, reveal);
  describeMap();
  details.show(state.selected);
  search();
  ranges.update(state.selected);
  events.show(state.past);
  lookUpRoutes();
});

// A tab in the background gets no frames, so its title is set here.
function showTime() {
  showFreshness({ ...state, liveMs: live.atMs, pastMs: time.atMs, historyError: time.error });
  const host = live.host.nickname || live.host.peer;
  document.title = `${state.staleReason ? "(stale) " : ""}${host ? `${host} – ` : ""}weave`;
}

function lookUpRoutes() {
  const host = hostOf(model, state.selected);
  if (!host || model.pairs.is_listed) return;
  if (model.isPast) routeLookup.request(host, model.atMs, 0);
  else routeLookup.request(host, null, state.routesRevision);
}

function choose(thing) {
  if (thing && thing.section === "lists") {
    lists.openSection(thing.key);
    showView("lists");
    return;
  }
  state.selected = thing;
  graph.select(thing);
  const item = thing && model.section(thing.section).get(thing.key);
  byId("said").textContent = item ? said(thing, item) : "nothing selected";
  showAddress();
  showRest();
}

// Select an item and scroll to its details, which on a phone are below the lists and above the events.
function reveal(thing) {
  choose(thing);
  details.show(state.selected);
  byId("details").scrollIntoView({ block: "nearest" });
  revealTitle();
}

function revealTitle() {
  details.show(state.selected);
  byId("details").firstElementChild.scrollIntoView({ block: "nearest" });
}

function said(thing, item) {
  if (thing.section !== "peers") return graph.titleOf(thing) || thing.key;
  const containers = model.countOf(model.containersOf.get(thing.key));
  const reached = item.is_me ? "this host" : item.is_reachable ? "reachable" : "unreachable";
  return `${model.label(thing.key)}, host, ${reached}, ${count(containers, "container", "containers")}`;
}

// Keep the URL in sync, so that it can be bookmarked and shared.

const wanted = { words: null, isTravelling: false }; // the words of a URL that has not been followed yet

function showAddress() {
  if (wanted.words) return;
  const pairs = place.wordsOf(model, state.selected);
  if (lists.isVisible) pairs.push(...lists.words());
  if (byId("search").value.trim()) pairs.push(["find", byId("search").value.trim()]);
  place.write([...pairs, ...place.timeWords(time)]);
}

// Go to the time in the URL. Its item may have existed only then, so `follow` waits for the map of that time.
async function travel() {
  wanted.words = place.read();
  // Without an agent, the time cannot be looked up. Its return starts this again.
  if (state.staleReason !== "" && (wanted.words.has("at") || !live.atMs)) return;
  const [atMs, sinceMs] = ["at", "since"].map((word) => Date.parse(wanted.words.get(word)));
  if (!Number.isFinite(atMs)) {
    time.live();
    return;
  }
  wanted.isTravelling = true;
  state.notice = await time.travel(atMs, sinceMs);
  wanted.isTravelling = false;
  if (time.atMs === null) follow();
}

// Restore the rest of the view that the URL describes.
function follow() {
  const { words } = wanted;
  if (!words || wanted.isTravelling) return;
  wanted.words = null;
  byId("search").value = words.get("find") || "";
  if (words.get("list")) lists.openSection(words.get("list"), words.get("sort"));
  showView(words.get("list") ? "lists" : "graph");
  choose(place.thingOf(model, words));
  if (!state.selected && place.hasSelection(words)) state.notice ||= "The item that the URL selects does not exist at this time.";
  showTime();
}

addEventListener("hashchange", travel);

// Events from the agent.

new Feed({
  stale: (reason) => {
    const wasStale = Boolean(state.staleReason);
    state.staleReason = reason;
    live.isStale = Boolean(reason);
    if (reason) Object.assign(live, { rates: {}, quality: {} });
    if (wanted.words && !reason) travel();
    else if (wasStale && !reason) recover();
    if (time.atMs === null && live.atMs && !wanted.words) showLive();
    showTime();
  },
  picture: (told) => {
    const gap = { at_ms: told.at_ms, text: `this page had no updates since ${timeOfDay(live.atMs)}, so events may be missing` };
    events.add(live.isStale && live.atMs ? [...told.news, { ...gap, at_ms: Math.max(told.at_ms, live.atMs) }] : told.news);
    live.load(told.picture, told.at_ms);
    state.routesRevision += 1;
    showUpdate();
  },
  change: (told) => {
    events.add(told.news);
    live.patch(told.changes, told.at_ms);
    if (told.changes.links || told.changes.peers) state.routesRevision += 1;
    showUpdate();
  },
  rates: (rates) => showFigures({ rates }),
  quality: (quality) => showFigures({ quality }),
  heartbeat: ({ at_ms: atMs, is_overdue: isOverdue }) => isOverdue || showFigures({ atMs }),
});

// Repeat the requests that may have failed while the agent was down.
function recover() {
  state.routesRevision += 1;
  time.renew();
  if (time.atMs !== null) archive.request(time.atMs, time.sinceMs);
}

function showUpdate() {
  if (time.atMs === null && !wanted.words) showLive();
}

// Update the rates, the link quality or the time, none of which changes the layout.
function showFigures(figures) {
  Object.assign(live, figures);
  if (time.atMs !== null || wanted.words) return;
  Object.assign(model, figures);
  if (figures.rates) graph.draw();
  details.show(state.selected);
  lists.update();
}

function showLive() {
  state.past = null;
  Object.assign(model, live);
  graph.update();
  follow();
  followContainer();
  showRest();
}

// A container gets another ID on the map whenever it exits or starts, but the URL has its name.
function followContainer() {
  if (state.selected?.section !== "containers" || model.section("containers").has(state.selected.key)) return;
  const successor = place.thingOf(model, place.read());
  if (successor) choose(successor);
}

function showPast(past) {
  if (time.atMs === null) return;
  Object.assign(state, { past, pastError: "" });
  Object.assign(model, { isPast: true, isStale: false, rates: {}, quality: {} });
  model.load(past.picture, past.at_ms);
  graph.update();
  follow();
  followContainer();
  showAddress();
  showRest();
  showTime();
}

function describeMap() {
  const hosts = model.section("peers").size;
  const containers = model.countOf(model.section("containers").keys());
  byId("empty").hidden = hosts !== 1 || model.isPast;
  graph.canvas.setAttribute(
    "aria-label",
    `Topology map: ${count(hosts, "host", "hosts")}, ${count(model.section("links").size, "link", "links")}, ${count(containers, "container", "containers")}`,
  );
}

// User input.

function showView(name) {
  for (const view of ["graph", "lists"]) {
    byId(view).hidden = view !== name;
    byId(`${view}-tab`).setAttribute("aria-selected", String(view === name));
    byId(`${view}-tab`).tabIndex = view === name ? 0 : -1;
  }
  lists.isVisible = name === "lists";
  search();
  graph.resize();
  showAddress();
}

for (const [name, other] of [["graph", "lists"], ["lists", "graph"]]) {
  byId(`${name}-tab`).addEventListener("click", () => showView(name));
  byId(`${name}-tab`).addEventListener("keydown", (event) => {
    if (event.key !== "ArrowLeft" && event.key !== "ArrowRight") return;
    showView(other);
    byId(`${other}-tab`).focus();
  });
}
document.querySelector(".skip").addEventListener("click", (event) => {
  // Following the link would replace the view in the URL.
  event.preventDefault();
  showView("lists");
  byId("list-tabs").querySelector("[aria-selected=true]").focus();
});

function search() {
  const text = byId("search").value;
  graph.found = model.find(text);
  // A list shows its own row count.
  byId("found").textContent = text.trim() && !lists.isVisible ? `${graph.found.size} found` : "";
  lists.find(text);
  graph.draw();
}

byId("search").addEventListener("input", () => {
  search();
  showAddress();
});
byId("search").addEventListener("keydown", (event) => {
  if (event.key !== "Enter" || !graph.found.size) return;
  event.preventDefault();
  const matches = [...graph.found];
  const next = matches[(matches.indexOf(`${state.selected?.section} ${state.selected?.key}`) + 1) % matches.length];
  const [section] = next.split(" ", 1);
  choose({ section, key: next.slice(section.length + 1) });
});

byId("closer").addEventListener("click", () => graph.zoom(1.4));
byId("farther").addEventListener("click", () => graph.zoom(1 / 1.4));
byId("fit").addEventListener("click", () => graph.fit());
byId("save").addEventListener("click", save);
listen(graph, model, state, choose);

// Download the visible map as a file. Nothing is sent to a server.
function save() {
  const host = model.label(model.host.peer) || "weave";
  const title = `Network topology as seen from ${host} at ${clock(model.atMs)} UTC`;
  const address = URL.createObjectURL(new Blob([graph.svg(title)], { type: "image/svg+xml" }));
  element("a", { href: address, download: `weave-${host.replace(/[^\w.-]/g, "_")}-${clock(model.atMs).replace(/[ :]/g, "-")}.svg` }).click();
  setTimeout(() => URL.revokeObjectURL(address), 10000);
}

function kept(name) {
  try {
    return localStorage.getItem(name);
  } catch {
    return null; // storage is unavailable, so the choice lasts only until the page is closed
  }
}

function showTheme(theme) {
  document.documentElement.dataset.theme = theme;
  byId("theme").title = `Colours: ${theme}`;
  byId("theme").setAttribute("aria-label", `Colours: ${theme}`);
  graph.readColours();
  time.paint();
}

byId("theme").addEventListener("click", () => {
  const theme = THEMES[(THEMES.indexOf(document.documentElement.dataset.theme) + 1) % THEMES.length];
  try {
    localStorage.setItem("theme", theme);
  } catch {
    // As above.
  }
  showTheme(theme);
});
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => showTheme(document.documentElement.dataset.theme));
showTheme(THEMES.includes(kept("theme")) ? kept("theme") : "system");

showLegend(byId("legend"));
keepFocusVisible();
events.show(null);
travel();
