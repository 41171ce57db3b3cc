// Computes which items are related to the selection, and so stay highlighted while the rest of the map fades.

import { linkKey } from "./model.mjs";
import { peersIn, selectedBy } from "./policy_text.mjs";

// Ids as `section key`; null if everything is bright. `found` are the results of a search, which come first.
export function brightOf(model, thing, found) {
  if (found.size) return withHosts(model, found);
  const item = thing && model.section(thing.section).get(thing.key);
  if (!item || !(thing.section in BELONGING)) return null;
  const keys = new Set([`${thing.section} ${thing.key}`]);
  BELONGING[thing.section](model, thing.key, item, (section, key) => keys.add(`${section} ${key}`));
  for (const key of wayOf(model, thing)) {
    keys.add(`links ${key}`);
    for (const peer of key.split("\t")) keys.add(`peers ${peer}`);
  }
  return keys;
}

const BELONGING = {
  peers: (model, key, _item, add) => {
    addHost(model, key, add);
    for (const id of model.linksOf.get(key) || []) {
      const link = model.section("links").get(id);
      add("links", id);
      add("peers", link.one === key ? link.two : link.one);
    }
    for (const [id, pair] of model.section("relayed")) {
      if (pair.one !== key && pair.two !== key) continue;
      const route = model.route(key, pair.one === key ? pair.two : pair.one);
      add("relayed", id);
      for (const peer of route || []) add("peers", peer);
      for (const link of linksOn(route)) add("links", link);
    }
  },
  relayed: (model, _key, item, add) => [item.one, item.two].forEach((peer) => addHost(model, peer, add)),
  links: (model, _key, item, add) => [item.one, item.two].forEach((peer) => addHost(model, peer, add)),
  ranges: (model, _key, item, add) => addHost(model, item.peer, add),
  containers: (_model, _key, item, add) => add("peers", item.peer),
  namespaces: (model, _key, item, add) => addContainers(model, item.containers, add),
  networks: (model, key, _item, add) => addContainers(model, model.membersOf(key), add),
  services: (model, key, item, add) => {
    addContainers(model, model.behind(key), add);
    for (const peer of item.hosts) add("peers", peer);
  },
  policies: (model, _key, item, add) => {
    for (const list of [selectedBy(item), peersIn(item.ingress), peersIn(item.egress)]) addContainers(model, model.containersIn(list), add);
  },
};

function addHost(model, peer, add) {
  add("peers", peer);
  for (const key of model.containersOf.get(peer) || []) add("containers", key);
}

function addContainers(model, keys, add) {
  for (const key of keys) {
    add("containers", key);
    add("peers", model.section("containers").get(key).peer);
  }
}

function withHosts(model, found) {
  const keys = new Set(found);
  for (const id of found) {
    const item = id.startsWith("containers ") && model.section("containers").get(id.slice(11));
    if (item) keys.add(`peers ${item.peer}`);
  }
  return keys;
}

// The links on the routes between a selected pair, or else on the route from this host to the selected item.
export function wayOf(model, thing) {
  const pair = thing?.section === "relayed" && model.section("relayed").get(thing.key);
  if (pair) return [...linksOn(model.route(pair.one, pair.two)), ...linksOn(model.route(pair.two, pair.one))];
  return linksOn(model.route(model.host.peer, hostOf(model, thing)));
}

// The selected host, or that of the selected container; undefined for any other selection.
export function hostOf(model, thing) {
  if (thing?.section === "containers") return model.section("containers").get(thing.key)?.peer;
  return thing?.section === "peers" ? thing.key : undefined;
}

function linksOn(route) {
  return route ? route.slice(1).map((peer, index) => linkKey(route[index], peer)) : [];
}

// How many containers of each host are bright; null if all are.
export function litOf(model, bright) {
  if (!bright) return null;
  const lit = new Map();
  for (const id of bright) {
    if (!id.startsWith("containers ")) continue;
    const { peer } = model.section("containers").get(id.slice(11)) || {};
    lit.set(peer, (lit.get(peer) || 0) + 1);
  }
  return lit;
}

// Ids of the containers that a selected policy protects; the other bright ones are those that may reach them.
export function guardedOf(model, thing) {
  const item = thing && thing.section === "policies" && model.section("policies").get(thing.key);
  return new Set(item ? model.containersIn(selectedBy(item)) : []);
}

// From which hosts to which, for a service or a policy: `{peer, isTo}`, each host once for each direction.
export function reachOf(model, thing) {
  const item = thing && model.section(thing.section).get(thing.key);
  if (!item || !["services", "policies"].includes(thing.section)) return [];
  const hosts = (keys) => [...new Set(keys.map((key) => model.section("containers").get(key).peer))];
  if (thing.section === "services") return hosts(model.behind(thing.key)).map((peer) => ({ peer, isTo: true }));
  return [
    ...hosts(model.containersIn(selectedBy(item))).map((peer) => ({ peer, isTo: true })),
    ...hosts(model.containersIn(peersIn(item.ingress))).map((peer) => ({ peer, isTo: false })),
  ];
}
