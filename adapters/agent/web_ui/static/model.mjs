// The latest topology map from the agent, and indexes derived from it. For the items' fields, see
// core/views/topology_map/build_snapshot.py.

import { called, inOrder } from "./format.mjs";

const EXPOSED = "weave:expose"; // the host's own address in the network, which is no container

export class Model {
  constructor() {
    this.sections = new Map();
    this.rates = {};
    this.quality = {};
    this.hostRoutes = {}; // the relayed routes of the selected host, if the map does not list them
    this.atMs = 0;
    this.isPast = false; // the map is from the history
    this.isStale = false; // the map was live, but its updates have stopped
    this.index();
  }

  // The round-trip time and the loss of a link; empty where they are unknown.
  qualityOf(link) {
    return (this.quality[link] || ["-", "-"]).map((text) => (text === "-" ? "" : text));
  }

  load(picture, atMs) {
    this.sections = new Map(Object.entries(picture).map(([name, items]) => [name, new Map(Object.entries(items))]));
    this.atMs = atMs;
    this.index();
  }

  patch(changes, atMs) {
    for (const [name, { put, gone }] of Object.entries(changes)) {
      const section = this.sections.get(name) || new Map();
      for (const key of gone) {
        section.delete(key);
        if (name === "containers") this.section("exposed").delete(key);
      }
      for (const [key, item] of Object.entries(put)) section.set(key, item);
      this.sections.set(name, section);
    }
    this.atMs = atMs;
    this.index();
  }

  section(name) {
    return this.sections.get(name) || new Map();
  }

  get isCurrent() {
    return !this.isPast && !this.isStale;
  }

  get host() {
    return this.section("host").get("me") || {};
  }

  // The numbers of direct and relayed pairs of hosts.
  get pairs() {
    return this.section("pairs").get("all") || { direct: 0, relayed: 0, is_listed: true };
  }

  // What the section `namespaces` is called for this host's users.
  get groupKind() {
    return this.host.is_node ? "Namespace" : "Project";
  }

  // False if all containers are on named networks, whose subnets are outside the IP range.
  get usesRange() {
    return !this.section("networks").size || [...this.section("networks").values()].some((item) => !item.is_named);
  }

  // Rebuild the indexes after every change; this takes a few milliseconds for a thousand containers.
  index() {
    const containers = this.section("containers");
    const exposed = this.section("exposed");
    for (const [key, item] of containers) {
      if (item.container !== EXPOSED) continue;
      containers.delete(key);
      exposed.set(key, item);
    }
    this.sections.set("exposed", exposed);
    this.containersOf = group(containers, (item) => item.peer);
    this.exposedOf = group(exposed, (item) => item.peer);
    this.linksOf = new Map();
    for (const [key, link] of this.section("links")) {
      for (const end of [link.one, link.two]) add(this.linksOf, end, key);
    }
    this.namesOf = group(this.section("names"), idOf);
    this.byId = new Map();
    for (const [key, item] of containers) for (const id of idsOf(item)) add(this.byId, id, key);
    this.onNetwork = new Map();
    for (const [key, item] of containers) for (const name of item.networks) add(this.onNetwork, name, key);
    this.problems = [...this.section("problems")].sort(([, one], [, other]) => one.order - other.order);
    this.servicesOf = group(this.section("projects"), (item) => item.project);
    this.byAddress = new Map([...containers].flatMap(([key, item]) => item.addresses.map((address) => [address.split("/")[0], key])));
    this.sections.set("namespaces", namespacesOf(containers, this.servicesOf.keys(), this.host.is_node));
    for (const item of this.section("projects").values()) {
      const problem = this.section("outages").get(item.project)?.cause;
      Object.assign(this.section("namespaces").get(item.project), { problem, isStopped: item.is_stopped });
    }
    const stopped = [...this.section("projects").values()].filter((item) => item.is_stopped && item.failure);
    this.stoppedProjects = [...new Set(stopped.map((item) => item.project))].sort(inOrder);
    this.served = new Map(); // container → `8080/tcp web`
    for (const { name, protocol, endpoints } of this.section("services").values()) {
      for (const { address, port } of endpoints) {
        if (this.byAddress.has(address)) add(this.served, this.byAddress.get(address), `${port}/${protocol} ${name}`);
      }
    }
  }

  // How many of these containers exist. A missing replica is on the map too.
  countOf(keys = []) {
    return [...keys].filter((key) => this.section("containers").get(key).state !== "missing").length;
  }

  // A container's ports: those that a service forwards to, then other named ones.
  portsOf(key, item) {
    const served = this.served.get(key) || [];
    const numberOf = (text) => text.split(" ")[0];
    const known = served.map(numberOf);
    return [...served, ...(item.ports || []).filter((text) => !known.includes(numberOf(text)))];
  }

  label(peer) {
    const item = this.section("peers").get(peer) || this.section("departed").get(peer);
    // The history begins before this host has published its nickname.
    return item?.nickname || (peer === this.host.peer && this.host.nickname) || peer;
  }

  namesOfContainer(item) {
    return idsOf(item).flatMap((id) => this.namesOf.get(id) || []).map((key) => this.section("names").get(key));
  }

  // Ids of the containers on a network.
  membersOf(network) {
    return this.onNetwork.get(network) || [];
  }

  // Ids of the containers that serve a service.
  behind(service) {
    const { endpoints } = this.section("services").get(service);
    return [...new Set(endpoints.map(({ address }) => this.byAddress.get(address)).filter(Boolean))];
  }

  // Ids of the containers in a list of `peer\tcontainer`, as policies have them.
  containersIn(list) {
    return [...new Set((list || []).flatMap((id) => this.byId.get(id) || []))];
  }

  // The hosts whose own addresses are in such a list.
  hostsIn(list) {
    return list.map((id) => id.split("\t")).filter(([, holder]) => holder === EXPOSED).map(([peer]) => peer);
  }

  // Whether this host has a route to a peer, and so knows that peer's routes.
  isRouted(peer) {
    const item = this.section("peers").get(peer);
    return Boolean(item && (item.is_me || item.via));
  }

  // The hosts on the route from one host to another, including both ends; null if none is known.
  route(from, to) {
    if (from === to || !this.isRouted(from) || !this.isRouted(to)) return null;
    const key = linkKey(from, to);
    const isOwnNeighbour = (me, other) => me === this.host.peer && this.section("peers").get(other).via === other;
    // A direct path of a large network is not among the links.
    if (this.section("links").get(key)?.state === "established" || isOwnNeighbour(from, to) || isOwnNeighbour(to, from)) return [from, to];
    const relays = (this.pairs.is_listed ? this.section("relayed").get(key) : this.hostRoutes[key])?.relays[from];
    return relays ? [from, ...relays, to] : null;
  }

  // The IDs of the hosts, containers, services and policies that match all words of a search.
  find(text) {
    const wanted = text.toLowerCase().split(/\s+/).filter(Boolean);
    const found = new Set();
    if (!wanted.length) return found;
    const has = (...values) => {
      const all = values.join("\n").toLowerCase();
      return wanted.every((word) => all.includes(word));
    };
    for (const [key, item] of this.section("peers")) {
      const own = (this.exposedOf.get(key) || []).flatMap((id) => this.section("exposed").get(id).addresses);
      if (has(key, item.nickname, item.address, ...own)) found.add(`peers ${key}`);
    }
    for (const [key, item] of this.section("containers")) {
      const names = this.namesOfContainer(item).map((entry) => entry.name);
      if (has(called(item), item.namespace, item.workload, item.state, item.mac, ...item.holders, ...item.networks, ...item.addresses, ...names)) found.add(`containers ${key}`);
    }
    for (const section of ["services", "policies"]) {
      for (const [key, item] of this.section(section)) if (has(item.name)) found.add(`${section} ${key}`);
    }
    return found;
  }
}

// The ID of the link, or of the relayed pair, between two hosts.
export function linkKey(one, other) {
  return [one, other].sort().join("\t");
}

function idOf(item) {
  return `${item.peer}\t${item.container}`;
}

// Docker attaches a container to each of its networks under another ID.
function idsOf(container) {
  return container.holders.map((holder) => `${container.peer}\t${holder}`);
}

// The Compose projects and the namespaces by name. The default namespace is listed only beside others, in Kubernetes.
function namespacesOf(containers, projects, isNode) {
  const members = group(containers, (item) => item.namespace || "");
  members.delete("");
  if (members.size === 1 || !isNode) members.delete("default");
  for (const project of projects) if (!members.has(project)) members.set(project, []);
  const names = [...members.keys()].sort(inOrder);
  return new Map(names.map((name, index) => [name, { name, index, containers: members.get(name) }]));
}

function group(section, keyOf) {
  const groups = new Map();
  for (const [key, item] of section) add(groups, keyOf(item), key);
  return groups;
}

function add(groups, key, value) {
  const members = groups.get(key);
  if (members) members.push(value);
  else groups.set(key, [value]);
}
