// Encodes the selection and the time in the URL fragment, so that a link reproduces the view:
// `#container=web&host=ann&at=2026-12-23T18:30:00.250Z`. The fragment is never sent to the server.

import { called } from "./format.mjs";
import { linkKey } from "./model.mjs";

const BETWEEN_HOSTS = ["links", "relayed"];
const SECTIONS = { peers: "host", containers: "container", links: "link", relayed: "pair", services: "service", policies: "policy", namespaces: "namespace", networks: "network", ranges: "range" };

// The selection as key-value pairs. Names are preferred; IDs are used only where a name is ambiguous.
export function wordsOf(model, thing) {
  // The panel also describes a problem that is resolved, and a host that has departed.
  if (thing?.section === "problems") return problemWords(thing.key);
  if (thing?.section === "peers") return [["host", hostWord(model, thing.key)]];
  const item = thing && model.section(thing.section).get(thing.key);
  if (!item || !(thing.section in SECTIONS)) return [];
  const word = SECTIONS[thing.section];
  if (BETWEEN_HOSTS.includes(thing.section)) return [[word, hostWord(model, item.one)], ["to", hostWord(model, item.two)]];
  if (thing.section !== "containers") return [[word, thing.key]];
  const isAlone = model.containersOf.get(item.peer).filter((key) => called(model.section("containers").get(key)) === called(item)).length === 1;
  return [[word, isAlone ? called(item) : item.container], ["host", hostWord(model, item.peer)]];
}

// The item that a URL refers to; null if there is none.
export function thingOf(model, words) {
  if (words.has("problem")) return { section: "problems", key: [words.get("problem"), words.get("subject") ?? "", words.get("number") ?? 1].join("\t") };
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

// Whether a URL selects anything.
export function hasSelection(words) {
  return Object.values(SECTIONS).some((word) => words.has(word));
}

// The time as key-value pairs, with the start of the period whose events are listed. A state may last only milliseconds.
export function timeWords({ atMs, sinceMs }) {
  return atMs === null ? [] : [["at", new Date(atMs).toISOString()], ["since", new Date(sinceMs).toISOString()]];
}

// A link to another view of the time that is shown.
export function linkTo(words) {
  const time = [...read()].filter(([word]) => word === "at" || word === "since");
  return `#${new URLSearchParams([...Object.entries(words), ...time])}`;
}

function problemWords(key) {
  const [kind, ...rest] = key.split("\t");
  const [subject, number] = [rest.slice(0, -1).join("\t"), rest.at(-1)];
  return [["problem", kind], ...(subject ? [["subject", subject]] : []), ...(number === "1" ? [] : [["number", number]])];
}

function hostWord(model, peer) {
  const name = model.label(peer);
  const namesakes = [...model.section("peers").keys()].filter((key) => model.label(key) === name);
  return namesakes.length === 1 && namesakes[0] === peer ? name : peer;
}

// A host of the network comes before one that has departed.
function hostOf(model, word) {
  const hosts = [...model.section("peers").keys(), ...model.section("departed").keys()];
  return hosts.find((key) => key === word) ?? hosts.find((key) => model.label(key) === word) ?? null;
}

export function read() {
  return new URLSearchParams(location.hash.slice(1));
}

// Replace the current history entry, so that Back leads to the previous page rather than through every click.
export function write(pairs) {
  const text = new URLSearchParams(pairs).toString();
  if (text !== location.hash.slice(1)) history.replaceState(null, "", text ? `#${text}` : location.pathname);
}
