// The details panel: shows the selected item, or a summary of the network if nothing is selected.

import { element, refill } from "./dom.mjs";
import { TRANSPORTS, admittedBy, bytesPerSecond, called, containerTone, count, encryptionOf, headline, inOrder, isReady, lastContact, percent, readiness, serviceTone, since, transportOf } from "./format.mjs";
import { linkKey } from "./model.mjs";
import { isListed, otherPeers, scopeOf, stateOf } from "./policy_text.mjs";
import { LOSSY, notesOf, optionsOf, pairName, relayTitle, relaysOfPair } from "./route_text.mjs";
import { linkTo } from "./url_fragment.mjs";

const SHOWN_MAX = 60;
const SOME_MAX = 12;

export class Details {
  constructor(parent, model, choose) {
    this.parent = parent;
    this.model = model;
    this.choose = choose;
    this.routesError = ""; // why the routes of the selected host could not be fetched
  }

  show(thing) {
    const item = thing && this.model.section(thing.section).get(thing.key);
    const show = {
      peers: this.peer,
      links: this.link,
      relayed: this.relayedPair,
      containers: this.container,
      services: this.service,
      policies: this.policy,
      namespaces: this.namespace,
      networks: this.network,
      ranges: this.range,
      problems: this.problem,
    };
    if (thing && !item && thing.section === "problems") {
      refill(this.parent, this.head("Problem", this.model.isPast ? "Not present at this time" : "Resolved"), this.problemList("Remaining problems"));
    } else if (thing && !item && thing.section === "relayed") {
      refill(this.parent, this.formerPair(thing.key));
    } else if (thing && !item && thing.section === "peers") {
      refill(this.parent, this.departedHost(thing.key));
    } else if (thing && !item && thing.section in show) {
      refill(this.parent, this.absentItem(thing));
    } else if (item && show[thing.section]) {
      refill(this.parent, show[thing.section].call(this, thing.key, item));
    } else refill(this.parent, this.summary());
  }

  absentItem({ section, key }) {
    const [one, two] = key.split("\t");
    const title = { containers: "container", links: pairName(this.model, { one, two }) }[section] ?? key;
    if (this.model.isPast) return [this.head("Absent", title), element("p", {}, "This item did not exist at this time.")];
    return [this.head("Removed", title), element("p", {}, "This item no longer exists.")];
  }

  departedHost(key) {
    const { model } = this;
    const item = model.section("departed").get(key);
    const label = model.label(key);
    return [
      this.head("Host", label, item ? badge(item.state, "neutral") : null),
      element("p", {}, item ? `${label} ${item.about}.` : "This host is not in the network at this time."),
      facts([["Peer name", code(key)]]),
      why(label),
    ];
  }

  // Why a service's host serves no traffic; null if it does. One that has left keeps its route for a minute.
  lostBadge(peer, lostHosts) {
    const [item, departed] = ["peers", "departed"].map((section) => this.model.section(section).get(peer));
    if (departed) return badge(departed.state, "bad");
    if (!lostHosts.includes(peer)) return null;
    return badge(!item ? "not in the network" : item.is_revoked ? "revoked" : "unreachable", "bad");
  }

  head(kind, title, ...badges) {
    return element(
      "header",
      {},
      element("p", { class: "kind" }, kind),
      element("h2", { title }, title),
      badges.length ? element("p", { class: "badges" }, badges) : null,
    );
  }

  to(section, key, text, title) {
    return element(
      "button",
      { type: "button", class: "link", title, data: { key: `${section} ${key}` }, onclick: () => this.choose({ section, key }) },
      text,
    );
  }

  toPeer(peer) {
    // A placement or a service may name a host that is not in the network.
    if (!this.model.section("peers").has(peer)) return this.model.label(peer);
    return this.to("peers", peer, this.model.label(peer), peer);
  }

  toNetworks(names) {
    return firstLines(names, (name) => this.to("networks", name, name));
  }

  summary() {
    const { model } = this;
    const { host } = model;
    const tries = model.section("tries").size;
    return [
      this.head("Overview", host.domain ? host.domain.replace(/\.$/, "") : "weave"),
      ...this.outageList(),
      ...this.problemList("Problems"),
      facts([
        ["Seen from", host.peer && this.toPeer(host.peer)],
        ["Networks", model.section("networks").size ? this.toNetworks([...model.section("networks").keys()]) : null],
        ["IP range", model.usesRange ? host.universe || "none (allocation is disabled on this host)" : null],
        ["Allocation", host.ring_state],
        ["Encryption", host.has_password ? "enabled" : unencrypted(host)],
        ["New hosts", host.is_locked ? "by invitation only: the network is locked" : null],
        ["Version", host.version],
        ...this.groups(),
        ["Disk", model.isPast ? null : host.disk || "ok"],
        ["Not connected", tries ? element("a", { class: "link", href: linkTo({ list: "tries" }), data: { key: "tries" } }, count(tries, "address", "addresses")) : null],
      ]),
      ...this.relayedPairList(),
      element("p", { class: "hint" }, "Select a host to see its routes, or a link, network or container to see its details."),
    ];
  }

  problem(key, item) {
    const { model } = this;
    return [
      this.head(item.level, headline(item)),
      headline(item) === item.message ? null : element("p", {}, item.message),
      facts([
        ["Advice", withCommands(item.advice)],
        ["Host", model.section("peers").has(item.peer) ? this.toPeer(item.peer) : null],
        ["Kind", code(item.kind)],
      ]),
      ...this.problemList("Other problems", ([other]) => other !== key),
      element("p", { class: "hint" }, "To check this host's setup as well, run ", code("weave doctor")),
    ];
  }

  outageList() {
    const outages = [...this.model.section("outages")].sort(([one], [other]) => inOrder(one, other));
    const projects = [...outages, ...this.model.stoppedProjects.map((name) => [name, null])];
    const line = ([name, outage]) =>
      element("li", {}, outage ? badge("down", "bad") : badge("stopped", "neutral"), " ", this.to("namespaces", name, name), element("small", {}, outage?.cause));
    return projects.length ? listOf("Projects that are down", projects, line, SOME_MAX) : [];
  }

  // A heading and links to the problems that pass a test, the worst first; nothing if there are none.
  problemList(title, isListed = () => true) {
    const problems = this.model.problems.filter(isListed);
    if (!problems.length) return [];
    const line = ([key, item]) => element("li", {}, badge(item.level, item.level), this.to("problems", key, headline(item), item.message));
    return [element("h3", {}, title), element("ul", { class: "plain problems" }, problems.slice(0, SOME_MAX).map(line)), more(problems.length, SOME_MAX)];
  }

  // Large networks are summarised by host state, version and link transport. Each count links to a filtered list.
  groups() {
    const { model } = this;
    if (model.section("peers").size <= SOME_MAX) return [];
    const counted = (list, column, kindOf) => {
      const numbers = new Map();
      for (const kind of [...model.section(list).values()].map(kindOf)) if (kind) numbers.set(kind, (numbers.get(kind) || 0) + 1);
      return lines([...numbers].slice(0, SOME_MAX).map(([kind, number]) => {
        const find = kind.split(" ").map((word) => `${column}:${word}`).join(" ");
        return element("a", { class: "link", href: linkTo({ list, find }), data: { key: find } }, `${kind}: ${number.toLocaleString("en")}`);
      }));
    };
    return [
      ["Hosts", [...counted("peers", "route", (item) => !item.is_reachable && "unreachable"), ...counted("peers", "kind", (item) => item.is_ephemeral && "ephemeral"), ...counted("peers", "version", (item) => item.version)]],
      ["Links", counted("links", "transport", (item) => TRANSPORTS[transportOf(item)].title)],
    ];
  }

  peer(key, item) {
    const { model } = this;
    const containers = model.containersOf.get(key) || [];
    const links = (model.linksOf.get(key) || []).map((id) => [id, model.section("links").get(id)]);
    const way = item.is_me ? null : model.route(model.host.peer, key);
    const state = item.is_me
      ? badge("this host", "me")
      : item.is_reachable
        ? badge(item.via === key ? "direct from this host" : way ? `relayed, ${way.length - 1} hops` : "relayed", "good")
        : badge(item.is_revoked ? "revoked" : "unreachable", "bad");
    return [
      this.head("Host", model.label(key), state),
      facts([
        ["Address", item.address && code(item.address)],
        ["Last contact", lastContact(item, model)],
        ["Version", item.version],
        ["Ephemeral", item.is_ephemeral ? "yes: removed automatically if it stays unreachable" : null],
        ["Options", optionsOf(item).join(", ")],
        ["Admitted by", admittedBy(item)],
        ["Since", since(item.born_ms, model)],
        ["Route to it", way && way.length > 2 ? this.hops(way) : null],
        ["Peer name", code(key)],
        ["Short ID", item.short_id],
        ["Owns", Number(item.addresses) ? `${Number(item.addresses).toLocaleString("en")} addresses${this.sharesOf(key)}` : this.noRange(item)],
        ["In use", count(item.active, "address", "addresses")],
        ["Exposed address", ownAddresses(model, key, true)],
        ["Service address", ownAddresses(model, key, false)],
        ["Facts", item.facts],
      ]),
      ...this.problemList("Problems", ([, problem]) => problem.peer === key),
      ...(model.pairs.is_listed ? this.routeList(key) : []),
      ...listOf(count(links.length, "link", "links"), links, ([id, link]) => this.linkLine(id, link, key)),
      ...this.containerList(containers),
      why(item.nickname || key),
      // In a large network, the list is so long that it comes last.
      ...(model.pairs.is_listed ? [] : this.routeList(key)),
    ];
  }

  // Hosts in the order in which traffic passes them.
  hops(peers) {
    const isBackup = (peer, index) => index > 0 && index < peers.length - 1 && this.model.section("peers").get(peer)?.is_backup_relay;
    return peers.flatMap((peer, index) => [index ? " → " : "", this.toPeer(peer), isBackup(peer, index) ? " (backup relay)" : ""]);
  }

  // How a host reaches each of the others, the relayed ones first.
  routeList(from) {
    const { model } = this;
    if (!model.isRouted(from)) return [];
    const others = [...model.section("peers").keys()].filter((peer) => peer !== from && model.isRouted(peer));
    const routes = others.map((to) => ({ to, route: model.route(from, to) }));
    const isDirect = ({ route }) => route?.length === 2;
    routes.sort((one, other) => isDirect(one) - isDirect(other) || inOrder(model.label(one.to), model.label(other.to)));
    const directCount = routes.filter(isDirect).length;
    const title = `Routes: ${directCount} direct, ${routes.length - directCount} relayed`;
    const list = element("ul", { class: "plain" }, routes.map(({ to, route }) => this.routeLine(from, to, route)));
    if (model.pairs.is_listed) return routes.length ? [element("h3", {}, title), list] : [];
    const hint = "A large network links only some hosts. Two hosts that keep exchanging traffic open a direct path, which only they can show.";
    return [element("h3", {}, title), element("p", { class: "hint" }, this.routesError || hint), list];
  }

  routeLine(from, to, route) {
    const { model } = this;
    const key = linkKey(from, to);
    const section = ["relayed", "links"].find((name) => model.section(name).has(key));
    const name = section ? this.to(section, key, model.label(to)) : this.toPeer(to);
    if (!route) return element("li", {}, name, element("small", {}, "relayed"));
    const links = route.slice(1).map((peer, index) => model.section("links").get(linkKey(route[index], peer)));
    const how = route.length > 2 ? this.hops(route) : [links[0]?.is_punched ? "direct, by hole punching" : "direct"];
    const loss = links.some((link) => link?.is_lossy) ? [" ", badge("lossy", "warn")] : [];
    return element("li", {}, name, loss, element("small", {}, how));
  }

  // For each set of relays, a line for each host with the others that it reaches through them.
  relayedPairList() {
    const { model } = this;
    const byName = (one, other) => inOrder(model.label(one), model.label(other));
    const groups = new Map();
    for (const pair of model.section("relayed").values()) {
      const relays = relaysOfPair(pair).sort(byName).join("\t");
      if (!groups.has(relays)) groups.set(relays, []);
      groups.get(relays).push([pair.one, pair.two].sort(byName));
    }
    return [...groups].flatMap(([relays, pairs]) => {
      const line = (host) => {
        const others = pairs.filter(([first]) => first === host).map(([, second]) => second).sort(byName);
        const button = (other, isLast) => element("span", { class: "unbroken" }, this.to("relayed", linkKey(host, other), model.label(other)), isLast ? "" : ",");
        const buttons = others.flatMap((other, index) => [button(other, index === others.length - 1), " "]);
        return element("li", {}, `${model.label(host)} – `, buttons);
      };
      return listOf(relayTitle(model, relays.split("\t"), pairs.length), [...new Set(pairs.map(([first]) => first))].sort(byName), line);
    });
  }

  relayedPair(_key, item) {
    const { model } = this;
    const ends = [item.one, item.two];
    const route = (from, to) => [`From ${model.label(from)}`, this.hops([from, ...item.relays[from], to])];
    const options = (peer) => [`Options of ${model.label(peer)}`, optionsOf(model.section("peers").get(peer)).join(", ")];
    const finding = ({ message, advice }) => element("li", {}, message, element("small", {}, withCommands(advice)));
    const title = ends.includes(model.host.peer) ? `Advice for ${model.label(model.host.peer)} (this host)` : "Advice";
    return [
      this.head("Relayed pair", pairName(model, item), badge("relayed", "neutral")),
      facts([route(item.one, item.two), route(item.two, item.one), ...ends.map(options)]),
      ...listOf(title, item.findings, finding),
    ];
  }

  // A selected pair that is no longer relayed.
  formerPair(key) {
    const link = this.model.section("links").get(key);
    if (link?.state === "established") return this.link(key, link);
    const [one, two] = key.split("\t");
    return [this.head("Pair", pairName(this.model, { one, two })), element("p", {}, "This host no longer lists a route between them.")];
  }

  sharesOf(peer) {
    const shares = new Map();
    for (const range of this.model.section("ranges").values()) {
      if (range.peer === peer) shares.set(range.part, (shares.get(range.part) ?? 0) + range.end - range.start);
    }
    return [...shares].map(([part, share]) => `, ${percent(share)} of ${part}`).join("");
  }

  noRange(item) {
    if (!this.model.host.universe) return null;
    return item.is_reachable || item.is_me ? "no addresses yet; it gets some when a container needs one" : "no addresses";
  }

  linkLine(id, link, from) {
    const other = link.one === from ? link.two : link.one;
    const rate = this.model.rates[id];
    const notes = [TRANSPORTS[transportOf(link)].title, ...notesOf(link)];
    if (link.encrypted !== null) notes.push(encryptionOf(link));
    const [roundTrip, loss] = this.model.qualityOf(id);
    if (roundTrip) notes.push(`${roundTrip} round trip`);
    if (loss) notes.push(`${loss} loss`);
    if (rate) notes.push(`${bytesPerSecond(rate[0])} out, ${bytesPerSecond(rate[1])} in`);
    return element("li", {}, swatch(transportOf(link)), " ", this.to("links", id, this.model.label(other), other), element("small", {}, notes.join(" · ")));
  }

  containerLine(id) {
    const item = this.model.section("containers").get(id);
    const notes = [this.model.label(item.peer), item.addresses.join(", ")].filter(Boolean).join(" · ");
    return element("li", {}, this.to("containers", id, called(item), item.container), isReady(item) ? null : [" ", stateBadge(item)], element("small", {}, notes));
  }

  // A failing or missing replica that has no interface.
  detachedContainer(item) {
    return [
      this.head("Container", item.name, stateBadge(item)),
      facts([
        ["Host", this.toPeer(item.peer)],
        ["Project", this.to("namespaces", item.project, item.project)],
        ["Service", item.service],
        ["Last run", item.crash && `it ${item.crash}`],
      ]),
      ...this.projectProblems(item.project),
      why(item.project, "the cause"),
    ];
  }

  container(key, item) {
    if (item.is_detached) return this.detachedContainer(item);
    const names = this.model.namesOfContainer(item);
    const ports = this.model.portsOf(key, item);
    return [
      this.head(item.workload ? "Pod" : "Container", called(item), stateBadge(item)),
      facts([
        ["Host", this.toPeer(item.peer)],
        [this.model.groupKind, this.model.section("namespaces").has(item.namespace) ? this.to("namespaces", item.namespace, item.namespace) : null],
        ["Service", item.service],
        ["Networks", this.toNetworks(item.networks)],
        ["Addresses", item.addresses.length ? lines(item.addresses.map(code)) : "none"],
        ["Ports", ports.length ? lines(ports.map(code)) : null],
        ["Interface", item.ifname],
        ["MAC", code(item.mac)],
        ["Netns", code(item.netns)],
        ["DNS names", names.length ? lines(names.map((entry) => [code(entry.name), entry.is_present ? "" : " – withheld: its host is unreachable"])) : "none"],
        ["Since", since(item.at_ms, this.model)],
        ["Source", item.why],
        ["Waiting for", item.waits_for],
        ["ID", code(item.container)],
      ]),
      why((item.addresses[0] || item.container).split("/")[0]),
    ];
  }

  link(key, item) {
    const transport = transportOf(item);
    const states = {
      established: "established",
      half: "reported as established by only one end",
      pending: "connected, but no traffic passes yet",
    };
    const ends = [item.one, item.two].map((peer) => {
      const said = item.ends[peer];
      return [
        `Reported by ${this.model.label(peer)}`,
        said ? `${said.outbound ? "connected to" : "connected from"} ${said.address}, ${said.transport ? `using ${said.transport}` : "no traffic passes"}` : "no report",
      ];
    });
    return [
      this.head("Link", pairName(this.model, item), badge(TRANSPORTS[transport].title, TRANSPORTS[transport].tone || "good"), ...(item.is_lossy ? [" ", badge(LOSSY, "warn")] : [])),
      facts([
        ["Hosts", [this.toPeer(item.one), " and ", this.toPeer(item.two)]],
        ["State", states[item.state]],
        ["Transport", [swatch(transport), ` ${TRANSPORTS[transport].about}`]],
        ["Hole punching", item.is_punched ? "both hosts have dialled each other through their NATs" : null],
        ["Fallback reason", item.why],
        ["Encryption", item.encrypted === null ? "known only on the two hosts" : item.encrypted ? "encrypted" : unencrypted(this.model.host)],
        ["MTU", item.mtu],
        ["Round trip", this.model.qualityOf(key)[0]],
        ["Loss", this.model.qualityOf(key)[1]],
        ["Rate", this.rateOf(key, item)],
        ...ends,
      ]),
      ...this.problemList("Problems", ([, problem]) => item.is_lossy && problem.kind === "packet-loss" && [item.one, item.two].includes(problem.peer)),
    ];
  }

  // Null unless the map is current, because the history has no rates.
  rateOf(key, link) {
    const { rates, host, isCurrent } = this.model;
    if (!isCurrent) return null;
    if (rates[key]) return `${bytesPerSecond(rates[key][0])} out, ${bytesPerSecond(rates[key][1])} in`;
    return [link.one, link.two].includes(host.peer) ? "idle" : "known only on the two hosts";
  }

  service(_key, item) {
    const endpoints = item.endpoints.map((one) => [code(`${one.address} port ${one.port}`), " on ", this.toPeer(one.peer), one.trouble ? ` – ${one.trouble}` : ""]);
    const hostLine = (peer) => [this.toPeer(peer), " ", this.lostBadge(peer, item.lost_hosts)];
    return [
      this.head("Service", item.name, badge(item.trouble ? "unhealthy" : "healthy", item.trouble ? "bad" : "good")),
      facts([
        ["Problem", item.trouble],
        ["Advice", withCommands(item.advice)],
        ...item.caveats.map((caveat) => ["Note", withCommands(caveat)]),
        ["Port", `${item.port_text}, ${item.kind === "export" ? "exported" : "imported"}`],
        ["Client address", item.keeps_client_address ? "kept" : item.kind === "export" ? "masqueraded" : ""],
        ["Network", this.model.section("networks").has(item.network) ? this.to("networks", item.network, item.network) : item.network],
        ["Hosts", item.hosts.length ? lines(item.hosts.map(hostLine)) : "all"],
        ["Targets", lines(item.targets.map(code))],
        ["Endpoints", endpoints.length ? lines(endpoints) : "none"],
        ["Since", since(item.at_ms, this.model)],
      ]),
      why(item.name),
    ];
  }

  policy(_key, item) {
    const { model } = this;
    const selects = isListed(item.selects) ? this.some(model.containersIn(item.selects)) : item.selects;
    return [
      this.head("Policy", item.name, badge(...stateOf(item))),
      facts([
        ["Problem", item.problem],
        ["Kind", item.kind],
        ["Selects", selects.length ? selects : "none"],
        ["Ingress from", this.access(item.ingress)],
        ["Egress to", this.access(item.egress)],
        ["Not covered", item.uncovered.length ? lines(item.uncovered) : ""],
        ["Since", since(item.at_ms, model)],
        ["Applied by", item.author],
      ]),
      element("p", { class: "hint" }, "The lists show the effect of all policies at both ends. A host can always connect to its own containers on the overlay."),
      why("SOURCE TARGET:PORT", "which policy decides"),
    ];
  }

  // One direction of a policy: the peers of each entry, and below them its ports.
  access(entries) {
    if (!isListed(entries)) return entries;
    const { model } = this;
    const namesOf = (list) => {
      const names = model.containersIn(list).map((id) => called(model.section("containers").get(id)));
      return names.slice(0, SOME_MAX).join(", ") + (names.length > SOME_MAX ? ` and ${names.length - SOME_MAX} more` : "");
    };
    const linesOf = (entry) => [
      ...this.some(model.containersIn(entry.containers)),
      ...firstLines(otherPeers(entry, model), String),
      element("div", { class: "hint" }, scopeOf(entry, namesOf)),
    ];
    return entries.length ? firstLines(entries, linesOf) : "none";
  }

  network(key, item) {
    return [
      this.head("Network", key),
      facts([["Subnet", firstLines(item.subnets, code)]]),
      ...this.containerList(this.model.membersOf(key)),
    ];
  }

  namespace(key, item) {
    const { model } = this;
    const services = (model.servicesOf.get(key) || []).map((id) => model.section("projects").get(id));
    if (!services.length) return [this.head(model.groupKind, key), ...this.containerList(item.containers)];
    const states = [item.problem && badge("down", "bad"), item.isStopped && badge("stopped", "neutral")].filter(Boolean);
    return [
      this.head(model.groupKind, key, ...states),
      item.problem ? facts([["Cause", item.problem], ["Advice", withCommands(model.section("outages").get(key).advice)]]) : null,
      ...this.projectProblems(key),
      ...this.composeServices(services),
      ...this.containerList(item.containers),
      item.problem ? why(key, "all causes") : null,
    ];
  }

  projectProblems(project) {
    return this.problemList("Problems", ([, problem]) => problem.projects.includes(project));
  }

  // The services of a Compose project, by host and by network.
  composeServices(services) {
    const { model } = this;
    const hosts = [...new Set(services.flatMap(({ peers }) => peers))].sort((one, other) => inOrder(model.label(one), model.label(other)));
    const networks = [...new Set(services.flatMap((item) => item.networks))].sort(inOrder);
    const onHost = (peer) => {
      const replicas = services.flatMap((item) => item.replicas.filter((replica) => replica.peer === peer).map((replica) => [item.service, replica]));
      return element("li", {}, this.toPeer(peer), firstLines(replicas, ([name, replica]) => [name, " ", ...replicaBadges(replica)], SHOWN_MAX));
    };
    const onNetwork = (name) => {
      const members = services.filter((item) => item.networks.includes(name));
      return element("li", {}, this.to("networks", name, name), firstLines(members, (item) => [item.service, " ", badge(readiness(item), serviceTone(item))], SHOWN_MAX));
    };
    return [...listOf("Services by host", hosts, onHost, SOME_MAX), ...(networks.length ? listOf("Services by network", networks, onNetwork, SOME_MAX) : [])];
  }

  containerList(keys) {
    return listOf(count(this.model.countOf(keys), "container", "containers"), keys, (id) => this.containerLine(id));
  }

  // Selectable links to containers.
  some(keys) {
    return firstLines(keys, (id) => this.to("containers", id, called(this.model.section("containers").get(id))));
  }

  range(_key, item) {
    return [
      this.head("IP range", `${item.lo} – ${item.hi}`),
      facts([
        ["Owner", this.toPeer(item.peer)],
        ["Size", `${Number(item.size).toLocaleString("en")} addresses, ${percent(item.end - item.start)} of ${item.part}`],
        ["Epoch", item.epoch],
        ["Taken over", item.generation ? count(item.generation, "time", "times") : "never"],
      ]),
      why(item.lo),
    ];
  }
}

export function swatch(transport) {
  return element("span", { class: `swatch ${transport}`, "aria-hidden": "true" });
}

function facts(pairs) {
  const shown = pairs.filter(([, value]) => value !== null && value !== undefined && value !== "");
  return element("dl", {}, shown.flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value instanceof Array ? value : [value])]));
}

function lines(items) {
  return items.map((item) => element("div", {}, item));
}

// One line for each item; only the first few if there are many.
function firstLines(items, lineOf, shown = SOME_MAX) {
  return lines([...items.slice(0, shown).map(lineOf), ...(items.length > shown ? [`and ${items.length - shown} more`] : [])]);
}

function listOf(title, items, lineOf, shown = SHOWN_MAX) {
  return [element("h3", {}, title), element("ul", { class: "plain" }, items.slice(0, shown).map(lineOf)), more(items.length, shown)];
}

function code(text) {
  return element("code", {}, text);
}

// Advice, with each quoted command as code that one click selects; null if there is none.
function withCommands(text) {
  if (!text) return null;
  const parts = text.split(/(?<= )'((?:weave|docker|ufw) [^']*[^' =])'(?=[ ;,.]|$)/);
  return parts.map((part, index) => (index % 2 ? element("code", { class: "command" }, part) : part));
}

export function badge(text, kind) {
  return element("span", { class: `badge ${kind}` }, text);
}

function stateBadge(container) {
  return badge(container.state, containerTone(container));
}

function replicaBadges(replica) {
  return [stateBadge(replica), ...(replica.is_misplaced ? [" ", badge("misplaced", "bad")] : [])];
}

function unencrypted(host) {
  const remedy = host.has_password ? ["see ", code("weave status connections")] : ["for a new network, use ", code("weave launch --secure"), "; for this one, ", code("weave set-password")];
  return [badge("none", "neutral"), element("p", { class: "hint" }, remedy)];
}

function more(number, shown) {
  return number > shown ? element("p", { class: "hint" }, `and ${number - shown} more in the Lists tab`) : null;
}

function why(what, topic = "its history") {
  return element("p", { class: "hint" }, `To see ${topic}, run `, code(`weave why ${what}`));
}

// A host's addresses from `weave expose`, or those for services; each with its network unless that is the default one.
function ownAddresses(model, peer, isExposed) {
  const texts = (model.exposedOf.get(peer) || []).flatMap((id) => {
    const { addresses, address_networks: networks, exposed } = model.section("exposed").get(id);
    const labelled = addresses.map((address, index) => (networks[index] === "weave" ? address : `${address} (${networks[index]})`));
    return labelled.filter((_, index) => exposed.includes(addresses[index]) === isExposed);
  });
  return texts.join(", ");
}
