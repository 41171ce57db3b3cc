// Encodes the selection and the time in the URL fragment, so that a link reproduces the view:
// `#container=web&host=ann&at=2026-12-23T18:30:00Z`. The fragment is never sent to the server.

import { called } from "./format.mjs";
import { linkKey } from "./model.mjs";

const BETWEEN_HOSTS = ["links", "relayed"];
const SECTIONS = { peers: "host", containers: "container", links: "link", relayed: "pair", services: "service", policies: "policy", namespaces: "namespace", networks: "network", ranges: "range" };

// The selection as key-value pairs. Names are preferred; IDs are used only where a name is ambiguous.
export function wordsOf(model, thing) {
  const item = thing && model.section(thing.section).get(thing.key);
  if (!item || !(thing.section in SECTIONS)) return [];
  const word = SECTIONS[thing.section];
  if (thing.section === "peers") return [[word, hostWord(model, thing.key)]];
  if (BETWEEN_HOSTS.includes(thing.section)) return [[word, hostWord(model, item.one)], ["to", hostWord(model, item.two)]];
  if (thing.section !== "containers") return [[word, thing.key]];
  const isAlone = model.containersOf.get(item.peer).filter((key) => called(model.section("containers").get(key)) === called(item)).length === 1;
  return [[word, isAlone ? called(item) : item.container], ["host", hostWord(model, item.peer)]];
}

// The item that a URL refers to; null if there is none.
export function thingOf(model, words) {
  const host = words.get("host") ? hostOf(model, words.get("host")) : null;
  if (words.has("container")) {
    const wanted = words.get("container");
    const isIt = ([, item]) => (!host || item.peer === host) && [called(item), item.container].includes(wanted);
    const found = [...model.section("containers")].find(isIt);
    return found ? { section: "containers", key: found[0] } : null;
  }
  const between = BETWEEN_HOSTS.find((section) => words.has(SECTIONS[section]));
  if (between) {
    const key = linkKey(hostOf(model, words.get(SECTIONS[between])), hostOf(model, words.get("to") || ""));
    return model.section(between).has(key) ? { section: between, key } : null;
  }
  for (const [section, word] of Object.entries(SECTIONS)) {
    if (section !== "peers" && words.has(word)) return model.section(section).has(words.get(word)) ? { section, key: words.get(word) } : null;
  }
  return host && { section: "peers", key: host };
}

function hostWord(model, peer) {
  const name = model.label(peer);
  return [...model.section("peers").keys()].filter((key) => model.label(key) === name).length === 1 ? name : peer;
}

function hostOf(model, word) {
  if (model.section("peers").has(word)) return word;
  return [...model.section("peers").keys()].find((key) => model.label(key) === word) || null;
}

export function read() {
  return new URLSearchParams(location.hash.slice(1));
}

// Replace the current history entry, so that Back leads to the previous page rather than through every click.
export function write(pairs) {
  const text = new URLSearchParams(pairs).toString();
  if (text !== location.hash.slice(1)) history.replaceState(null, "", text ? `#${text}` : location.pathname);
}
