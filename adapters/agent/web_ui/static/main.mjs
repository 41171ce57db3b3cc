// The web UI's entry point: feeds the agent's events into the model, and connects the model to the views.

import { Details, badge, swatch } from "./details.mjs";
import { byId, element, onFrame, refill } from "./dom.mjs";
import { Archive, Feed, RouteLookup } from "./api_client.mjs";
import { Graph } from "./graph.mjs";
import { hostOf } from "./highlight.mjs";
import { listen } from "./keys.mjs";
import { showLegend } from "./legend.mjs";
import { Lists } from "./lists.mjs";
import { Model } from "./model.mjs";
import * as place from "./url_fragment.mjs";
import { Ranges } from "./ranges.mjs";
import { pairCounts } from "./route_text.mjs";
import { Time } from "./history_slider.mjs";
import { TRANSPORTS, clock, count, encryptionOf, headline, outageHeadline, timeOfDay, transportOf } from "./format.mjs";

const EVENTS_MAX = 300;
const THEMES = ["system", "light", "dark"];

const live = new Model(); // the latest state; shown unless the time slider is in the past
const model = new Model(); // what is shown
const state = { selected: null, isPast: false, then: null, matches: [], events: [], health: "", routesRevision: 0 };

const graph = new Graph(model, choose);
const details = new Details(byId("details"), model, choose);
const lists = new Lists(byId("list-tabs"), byId("table"), model, choose, () => showAddress());
const ranges = new Ranges(byId("ranges"), model, choose);
const archive = new Archive(showPast, (text) => {
  time.say(text);
  if (!wanted.isSelected) follow();
});
const routeLookup = new RouteLookup(({ routes, error = "" }) => {
  model.hostRoutes = routes;
  if (!state.isPast) live.hostRoutes = routes;
  details.routesError = error && `The routes could not be loaded: ${error}`;
  graph.draw();
  details.show(state.selected);
});
const time = new Time((ms, sinceMs) => {
  state.isPast = true;
  archive.request(ms, sinceMs);
}, () => {
  showLive();
  showEvents();
  showAddress();
});

// Update everything except the map itself, at most once per frame.
const showRest = onFrame(() => {
  showHead();
  details.show(state.selected);
  lists.update();
  ranges.update(state.selected);
  lookUpRoutes();
});

function lookUpRoutes() {
  const host = hostOf(model, state.selected);
  if (!host || model.pairs.is_listed) return;
  if (state.isPast) routeLookup.request(host, model.atMs, 0);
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

function said(thing, item) {
  if (thing.section !== "peers") return graph.titleOf(thing) || thing.key;
  const containers = model.countOf(model.containersOf.get(thing.key));
  const reached = item.is_me ? "this host" : item.is_reachable ? "reachable" : "unreachable";
  return `${model.label(thing.key)}, host, ${reached}, ${count(containers, "container", "containers")}`;
}

// Keep the URL in sync, so that it can be bookmarked and shared.

const wanted = { words: place.read(), isSelected: false, isPast: false };

function showAddress() {
  if (!wanted.isSelected) return; // the first picture has not come yet
  const pairs = place.wordsOf(model, state.selected);
  if (lists.isVisible) pairs.push(...lists.words());
  if (byId("search").value.trim()) pairs.push(["find", byId("search").value.trim()]);
  if (time.atMs !== null) pairs.push(["at", new Date(time.atMs).toISOString().replace(/\.\d+/, "")]);
  place.write(pairs);
}

// Once the first map has arrived, select the item that the URL refers to.
function follow() {
  const { words } = wanted;
  wanted.isSelected = true;
  wanted.isPast = false;
  byId("search").value = words.get("find") || "";
  if (words.get("list")) lists.openSection(words.get("list"), words.get("sort"));
  showView(words.get("list") ? "lists" : "graph");
  choose(place.thingOf(model, words));
}

async function travel() {
  wanted.words = place.read();
  wanted.isSelected = false;
  const atMs = Date.parse(wanted.words.get("at") || "");
  // The item may have existed only at the URL's time, so it is looked up in the map of that time.
  wanted.isPast = Number.isFinite(atMs);
  if (wanted.isPast) wanted.isPast = await time.travel(atMs);
  else if (time.atMs !== null) time.live();
  if (!wanted.isPast && !wanted.isSelected && live.atMs) follow();
}

addEventListener("hashchange", travel);

// Events from the agent.

new Feed({
  state: (name, text) => {
    const feed = byId("feed");
    feed.dataset.state = name;
    feed.textContent = text;
  },
  whole: (told) => {
    live.load(told.picture, told.at_ms);
    state.routesRevision += 1;
    state.events = [...told.news];
    showEvents();
    if (!state.isPast) showLive();
  },
  change: (told) => {
    live.patch(told.changes, told.at_ms);
    if (told.changes.links || told.changes.peers) state.routesRevision += 1;
    state.events.push(...told.news);
    state.events.splice(0, Math.max(0, state.events.length - EVENTS_MAX));
    if (told.news.length) showEvents();
    if (!state.isPast) showLive();
  },
  rates: (rates) => {
    live.rates = rates;
    if (state.isPast) return;
    model.rates = rates;
    graph.draw();
    details.show(state.selected);
    lists.update();
  },
  quality: (quality) => {
    if (JSON.stringify(quality) === JSON.stringify(live.quality)) return;
    live.quality = quality;
    if (state.isPast) return;
    model.quality = quality;
    details.show(state.selected);
    lists.update();
  },
});

function showLive() {
  state.isPast = false;
  Object.assign(model, live);
  graph.update();
  if (!wanted.isSelected && !wanted.isPast) follow();
  followContainer();
  showRest();
}

// A container gets another ID on the map whenever it exits or starts, but the URL has its name.
function followContainer() {
  if (state.selected?.section !== "containers" || model.section("containers").has(state.selected.key)) return;
  const successor = place.thingOf(model, place.read());
  if (successor) choose(successor);
}

function showPast(found) {
  if (time.atMs === null) return;
  model.load(found.picture, found.at_ms);
  model.rates = {};
  model.quality = {};
  state.then = found;
  graph.update();
  if (!wanted.isSelected) follow();
  showAddress();
  showRest();
  showEvents();
  const notes = [`${clock(found.at_ms)} UTC`];
  if (found.is_stepped) notes.push("(the clock was set back later)");
  if (found.gap) notes.push(`(${found.gap})`);
  time.say(notes.join(" "));
}

// Secondary views.

function showHead() {
  const { host } = model;
  const label = host.nickname || host.peer || "";
  byId("host").textContent = label;
  document.title = label ? `${label} – weave` : "weave";
  const links = new Map(Object.keys(TRANSPORTS).map((name) => [name, 0]));
  for (const link of model.section("links").values()) links.set(transportOf(link), links.get(transportOf(link)) + 1);
  const established = [...model.section("links").values()].filter((link) => link.state === "established");
  const lost = [...model.section("peers").values()].filter((peer) => !peer.is_reachable && !peer.is_me && !peer.is_revoked).length;
  const containers = model.countOf(model.section("containers").keys());
  const chips = [
    element("li", {}, element("b", {}, String(model.section("peers").size)), model.section("peers").size === 1 ? " host" : " hosts"),
    host.is_locked ? element("li", { title: "New hosts need an invitation" }, "locked") : null,
    lost ? element("li", { class: "bad" }, element("b", {}, String(lost)), " unreachable") : null,
    element("li", {}, element("b", {}, String(containers)), containers === 1 ? " container" : " containers"),
    ...pairCounts(model.pairs).map(([number, words]) => element("li", {}, element("b", {}, number), words)),
    ...[...links].filter(([, number]) => number).map(([name, number]) =>
      element("li", { title: TRANSPORTS[name].about }, swatch(name), " ", element("b", {}, String(number)), ` ${TRANSPORTS[name].title}`),
    ),
    ...["encrypted", "unencrypted"].map((word) => {
      const number = established.filter((link) => encryptionOf(link) === word).length;
      return number ? element("li", { title: `Links that are ${word}` }, element("b", {}, number === established.length ? "all" : String(number)), ` ${word}`) : null;
    }),
  ];
  refill(byId("counts"), chips);
  showHealth();
  byId("empty").hidden = model.section("peers").size > 1;
  byId("empty").textContent = model.section("peers").size === 1 ? "This host has no peers yet. Run 'weave connect HOST' to add one." : "";
  graph.canvas.setAttribute(
    "aria-label",
    `Topology map: ${count(model.section("peers").size, "host", "hosts")}, ${count(model.section("links").size, "link", "links")}, ${count(containers, "container", "containers")}`,
  );
}

// What the badge shows and selects: the projects that are down, or else the worst problem; null if all is well.
function worstOf() {
  const down = [...model.section("outages").keys()].sort();
  if (down.length) {
    // The overview lists several.
    const thing = down.length === 1 ? { section: "namespaces", key: down[0] } : null;
    const unrelated = model.problems.filter(([, { projects }]) => !projects.some((name) => model.section("outages").has(name)));
    return { level: "error", text: outageHeadline(down), thing, others: unrelated.length };
  }
  if (!model.problems.length) return null;
  const [key, problem] = model.problems[0];
  return { level: problem.level, text: headline(problem), thing: { section: "problems", key }, others: model.problems.length - 1 };
}

// The badge is a live region, so it is replaced only when it changes.
function showHealth() {
  const worst = worstOf();
  const health = JSON.stringify(worst ?? model.host.in_sync);
  if (health === state.health) return;
  state.health = health;
  if (!worst) {
    refill(byId("health"), model.host.in_sync ? badge("healthy", "good") : badge("catching up", "neutral"));
    return;
  }
  const onclick = () => {
    choose(worst.thing);
    byId("details").scrollIntoView({ block: "nearest" });
  };
  const properties = { type: "button", class: `badge ${worst.level}`, title: "Show the advice", data: { key: "health" }, onclick };
  refill(byId("health"), element("button", properties, element("span", {}, worst.text), worst.others ? element("b", {}, `+${worst.others}`) : null));
}

const showEvents = onFrame(() => {
  const shown = state.isPast && state.then ? state.then.news : state.events.slice(-EVENTS_MAX).reverse();
  byId("events-title").textContent =
    state.isPast && state.then ? `Events from ${timeOfDay(state.then.since_ms)} to ${timeOfDay(state.then.at_ms)}` : "Events";
  refill(
    byId("events"),
    shown.length
      ? shown.map((line) =>
          element(
            "li",
            { class: line.section },
            element("time", { datetime: new Date(line.at_ms).toISOString(), title: `${clock(line.at_ms)} UTC` }, timeOfDay(line.at_ms)),
            element("button", { type: "button", class: "link", onclick: () => choose({ section: line.section === "outages" ? "namespaces" : line.section, key: line.key }) }, line.text),
          ),
        )
      : element("li", { class: "hint" }, state.isPast ? "No events in this period." : "No events since you opened this page."),
  );
});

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
document.querySelector(".skip").addEventListener("click", () => showView("lists"));

function search() {
  const text = byId("search").value;
  graph.found = model.find(text);
  state.matches = [...graph.found];
  // A list shows its own row count.
  byId("found").textContent = text.trim() && !lists.isVisible ? `${state.matches.length} found` : "";
  lists.find(text);
  graph.draw();
}

byId("search").addEventListener("input", () => {
  search();
  showAddress();
});
byId("search").addEventListener("keydown", (event) => {
  if (event.key !== "Enter" || !state.matches.length) return;
  event.preventDefault();
  const next = state.matches.shift();
  state.matches.push(next);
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
if (wanted.words.get("at")) travel();

showLegend(byId("legend"));
showEvents();
