// The list view: sortable, filterable tables with the same data as the map, accessible to screen readers and the
// keyboard.

import { element, refill } from "./dom.mjs";
import { TRANSPORTS, admittedBy, bytesPerSecond, called, clock, containerTone, inOrder, lastContact, percent, readiness, serviceTone, transportOf } from "./format.mjs";
import { accessText, isListed } from "./policy_text.mjs";
import { notesOf, optionsOf, pairName } from "./route_text.mjs";

const ROWS_MAX = 300;
const NAMES_MAX = 12; // in a cell
const LONG = /[^\s.-]{21}/; // a word that may be broken anywhere; others break only at dots and hyphens
const rankOf = (figure) => (figure ? parseFloat(figure) : -1);
const yesNo = (value) => (value === null || value === undefined ? "" : value ? "yes" : "no");

// The containers in a list of `peer\tcontainer`, or the text that takes its place.
const among = (list, model) => (isListed(list) ? namesOf(model.containersIn(list), model) : list);
const accessOf = (entries, model) => accessText(entries, model, (list) => among(list, model), NAMES_MAX);
const namesOf = (keys, model) => firstOf(keys.map((key) => called(model.section("containers").get(key))));
const firstOf = (names) => {
  if (names.length > NAMES_MAX) return `${names.slice(0, NAMES_MAX).join(" ")} and ${names.length - NAMES_MAX} more`;
  return names.join(" ") || "none";
};

const relayNames = (relays, model) => relays.map((peer) => model.label(peer)).join(" → ");

// A container's DNS names without the domain and the network, and without the hostname that Docker has generated.
const shortNames = (item, model) => {
  const domain = `.${model.host.domain}`;
  const names = model.namesOfContainer(item).map(({ name }) => (name.endsWith(domain) ? name.slice(0, -domain.length) : name));
  const unqualified = names.map((name) => name.replace(/\.([^.]+)\.?$/, (suffix, label) => (item.networks.includes(label) ? "" : suffix)));
  return [...new Set(unqualified)].filter((name) => !/^[0-9a-f]{12}(\.|$)/.test(name));
};

// The tone of the cells that show a state, by section and column.
const TONES = {
  "peers Route": (item) => !item.is_reachable && !item.is_me && (item.is_revoked ? "neutral" : "bad"),
  "links Transport": (item) => TRANSPORTS[transportOf(item)].tone,
  "links State": (item) => item.is_lossy && "warn",
  "containers State": containerTone,
  "projects Replicas": serviceTone,
  "names Served": (item) => !item.is_present && "bad",
  "services Problem": () => "bad",
  "policies Problem": () => "bad",
  "problems Level": (item) => item.level,
};

const GROUP_LISTS = {
  Project: ["projects", "Projects", [
    ["Project", (item) => item.project],
    ["Service", (item) => item.service],
    ["Replicas", readiness, (item) => (item.is_completed ? 1 : item.ready / item.replicas.length)],
    ["Hosts", (item, key, model) => item.peers.map((peer) => model.label(peer)).sort(inOrder).join(", ")],
    ["Networks", (item) => item.networks.join(", ")],
  ], "Compose services"],
  Namespace: ["namespaces", "Namespaces", [
    ["Namespace", (item) => item.name],
    ["Containers", (item) => item.containers.length],
    ["Hosts", (item, key, model) => new Set(item.containers.map((id) => model.section("containers").get(id).peer)).size],
  ]],
};

// Section, title, and columns: title, text and, if it is sorted otherwise, rank, of an item, its id and the model. The
// first column selects. A caption follows if the rows are not what the title names.
// A new section is one more line here.
const listsOf = (groupKind) => [
  ["peers", "Hosts", [
    ["Host", (item, key, model) => model.label(key)],
    ["Address", (item) => item.address],
    ["Route", (item, key, model) => (item.is_me ? "this host" : item.is_revoked ? "revoked" : !item.is_reachable ? "unreachable" : item.via === key ? "direct" : `via ${model.label(item.via)}`)],
    ["Last contact", (item, key, model) => lastContact(item, model)],
    ["Containers", (item, key, model) => model.countOf(model.containersOf.get(key))],
    ["Version", (item) => item.version],
    ["Kind", (item) => [item.is_ephemeral ? "ephemeral" : "permanent", ...optionsOf(item)].join(", ")],
    ["Admitted by", admittedBy],
    ["Peer name", (item, key) => key],
  ]],
  ["links", "Links", [
    ["Link", (item, key, model) => pairName(model, item)],
    ["Transport", (item) => TRANSPORTS[transportOf(item)].title],
    ["State", (item) => [item.state, ...notesOf(item)].join(", ")],
    ["Encrypted", (item) => yesNo(item.encrypted)],
    ["Round trip", (item, key, model) => model.qualityOf(key)[0], (item, key, model) => rankOf(model.qualityOf(key)[0])],
    ["Loss", (item, key, model) => model.qualityOf(key)[1], (item, key, model) => rankOf(model.qualityOf(key)[1])],
    ["Out", (item, key, model) => (model.rates[key] ? bytesPerSecond(model.rates[key][0]) : ""), (item, key, model) => (model.rates[key] || [0])[0]],
    ["In", (item, key, model) => (model.rates[key] ? bytesPerSecond(model.rates[key][1]) : ""), (item, key, model) => (model.rates[key] || [0, 0])[1]],
    ["Fallback reason", (item) => item.why],
  ]],
  ["relayed", "Relayed", [
    ["Pair", (item, key, model) => pairName(model, item)],
    ["Relays", (item, key, model) => relayNames(item.relays[item.one], model)],
    ["Relays back", (item, key, model) => relayNames(item.relays[item.two], model)],
  ], "Relayed pairs"],
  ["containers", "Containers", [
    ["Container", called],
    [groupKind, (item, key, model) => (groupKind === "Namespace" || model.section("namespaces").has(item.namespace) ? item.namespace : "")],
    ["Host", (item, key, model) => model.label(item.peer)],
    ["State", (item) => item.state],
    ["Networks", (item) => item.networks.join(", ")],
    ["Addresses", (item) => item.addresses.join(" ")],
    ["Ports", (item, key, model) => model.portsOf(key, item).join(", ")],
    ["Names", (item, key, model) => shortNames(item, model).join(", ")],
    ["Since (UTC)", (item) => (item.is_detached ? "" : clock(item.at_ms))],
  ]],
  GROUP_LISTS[groupKind],
  ["networks", "Networks", [
    ["Network", (item) => item.name],
    ["Subnet", (item) => firstOf(item.subnets)],
    ["Hosts", (item, key, model) => new Set(model.membersOf(key).map((id) => model.section("containers").get(id).peer)).size],
    ["Containers", (item, key, model) => namesOf(model.membersOf(key), model), (item, key, model) => model.membersOf(key).length],
  ]],
  ["names", "DNS records", [
    ["Name", (item) => item.name],
    ["Address", (item) => item.address],
    ["Container", (item, key, model) => among([`${item.peer}\t${item.container}`], model)],
    ["Host", (item, key, model) => model.label(item.peer)],
    ["Served", (item) => yesNo(item.is_present)],
    ["Source", (item) => item.why],
  ]],
  ["services", "Services", [
    ["Service", (item) => item.name],
    ["Kind", (item) => item.kind],
    ["Port", (item) => item.port_text],
    ["Hosts", (item, key, model) => item.hosts.map((peer) => model.label(peer)).join(" ") || "all"],
    ["Targets", (item) => item.targets.join(" ")],
    ["Network", (item) => item.network],
    ["Healthy endpoints", (item) => item.endpoints.filter((endpoint) => !endpoint.trouble).length],
    ["Problem", (item) => item.trouble],
  ]],
  ["policies", "Policies", [
    ["Policy", (item) => item.name],
    ["Kind", (item) => item.kind],
    ["Selects", (item, key, model) => among(item.selects, model)],
    ["Ingress from", (item, key, model) => accessOf(item.ingress, model)],
    ["Egress to", (item, key, model) => accessOf(item.egress, model)],
    ["Problem", (item) => item.problem],
    ["Since (UTC)", (item) => clock(item.at_ms)],
    ["Applied by", (item) => item.author],
  ]],
  ["ranges", "IP ranges", [
    ["Range", (item) => `${item.lo} – ${item.hi}`],
    ["Owner", (item, key, model) => model.label(item.peer)],
    ["Size", (item) => Number(item.size).toLocaleString("en"), (item) => Number(item.size)],
    ["Share", (item) => percent(item.end - item.start), (item) => item.end - item.start],
    ["Epoch", (item) => item.epoch],
  ]],
  ["tries", "Failed connections", [
    ["Address", (item) => `${item.outbound ? "to" : "from"} ${item.address}`],
    ["State", (item) => item.state],
    ["Reason", (item) => item.info],
  ]],
  ["problems", "Problems", [
    ["Problem", (item) => item.message, (item) => item.order],
    ["Level", (item) => item.level],
    ["Advice", (item) => item.advice],
  ]],
];

// Allow a line break between the labels of a DNS name.
const breakable = (text) => text.split(/(?=\.[a-z])/).flatMap((part, at) => (at ? [element("wbr"), part] : [part]));

export class Lists {
  constructor(tabs, table, model, choose, changed) {
    this.tabs = tabs;
    this.table = table;
    this.model = model;
    this.choose = choose;
    this.changed = changed; // another list is shown, or it is sorted otherwise
    this.shown = 0;
    this.sorted = { column: null, isDown: false }; // null is the order of the first column, or that of the agent
    this.wanted = [];
    this.isVisible = false;
    tabs.addEventListener("keydown", (event) => {
      const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
      if (step) this.open((this.shown + step + this.lists.length) % this.lists.length, true);
    });
    this.open(0, false);
  }

  open(index, isFocused) {
    this.shown = index;
    this.sorted = { column: null, isDown: false };
    this.showTabs();
    this.update();
    if (isFocused) this.tabs.children[index].focus();
    if (this.isVisible) this.changed();
  }

  showTabs() {
    const index = this.shown;
    this.groupKind = this.model.groupKind;
    this.lists = listsOf(this.groupKind);
    refill(
      this.tabs,
      this.lists.map(([section, title], at) =>
        element("button", {
          type: "button",
          role: "tab",
          id: `list-${section}`,
          data: { key: section },
          "aria-controls": "table",
          "aria-selected": String(at === index),
          tabindex: at === index ? "0" : "-1",
          onclick: () => this.open(at, true),
        }, title),
      ),
    );
    this.table.setAttribute("aria-labelledby", `list-${this.lists[index][0]}`);
  }

  // Open a list by the name of its section; `order` is the title of a column, with a minus for descending.
  openSection(section, order = "") {
    // Projects and namespaces share a tab.
    const isGroup = Object.values(GROUP_LISTS).some(([name]) => name === section);
    const index = this.lists.findIndex((list) => (isGroup ? list === GROUP_LISTS[this.groupKind] : list[0] === section));
    if (index < 0) return;
    this.open(index, false);
    const isDown = (order || "").startsWith("-");
    const title = (order || "").slice(isDown ? 1 : 0).toLowerCase();
    const column = this.lists[index][2].findIndex(([name]) => name.toLowerCase() === title);
    if (column >= 0) this.sorted = { column, isDown };
  }

  // The current view, for the URL.
  words() {
    const [section, , columns] = this.lists[this.shown];
    const { column, isDown } = this.sorted;
    return [["list", section], ...(column === null ? [] : [["sort", `${isDown ? "-" : ""}${columns[column][0].toLowerCase()}`]])];
  }

  // Filter rows by words, all of which must match. `host:ann` searches only the column whose title begins with `host`.
  find(text) {
    this.wanted = text.toLowerCase().split(/\s+/).filter(Boolean);
    this.update();
  }

  has(key, cells, columns) {
    return this.wanted.every((word) => {
      const [title, rest] = word.split(/:(.*)/s);
      const column = rest ? columns.findIndex(([name]) => name.toLowerCase().startsWith(title)) : -1;
      // Only the key contains the full form of a long ID.
      return column < 0 ? [key, ...cells].some((cell) => cell.toLowerCase().includes(word)) : cells[column].toLowerCase().includes(rest);
    });
  }

  update() {
    // The first map shows whether this host is a Kubernetes node.
    if (this.groupKind !== this.model.groupKind) this.showTabs();
    if (!this.isVisible) return;
    const [section, title, columns, caption = title] = this.lists[this.shown];
    // Sorting 30,000 rows takes most of a second: it is not repeated for each key of a search, or for new rates.
    const basis = [this.model.containersOf, this.model.isCurrent, this.sorted, section === "links" && this.model.rates, section === "links" && this.model.quality];
    if (basis.some((one, index) => one !== this.made?.basis[index])) {
      const all = [...this.model.section(section)].map(([key, item]) => [key, columns.map(([, text]) => String(text(item, key, this.model))), item]);
      this.sort(all, section, columns);
      this.made = { basis, all };
    }
    if (this.made.wanted === this.wanted) return;
    this.made.wanted = this.wanted;
    const rows = this.made.all.filter(([key, cells]) => this.has(key, cells, columns));
    const shown = rows.slice(0, ROWS_MAX);
    const number = rows.length > ROWS_MAX ? `first ${ROWS_MAX} of ${rows.length}; search to narrow the list` : `${rows.length}`;
    const about = section === "relayed" && !this.model.pairs.is_listed ? "not listed in a large network; select a host to see its routes" : number;
    refill(
      this.table,
      element(
        "table",
        {},
        element("caption", {}, `${caption}: ${about}`),
        element("thead", {}, element("tr", {}, columns.map(([name], index) => this.head(name, index)))),
        element("tbody", {}, shown.map(([key, cells, item]) => this.row(section, key, cells, item))),
      ),
    );
  }

  sort(rows, section, columns) {
    const { column, isDown } = this.sorted;
    // The agent sends ranges in numeric order, which differs from their order as text.
    if (column === null && section === "ranges") return;
    const at = column || 0;
    const rank = columns[at][2];
    if (rank) for (const row of rows) row.push(rank(row[2], row[0], this.model));
    const order = rank ? (one, other) => one[3] - other[3] : (one, other) => inOrder(one[1][at], other[1][at]);
    // Empty cells come last, in whatever direction.
    rows.sort((one, other) => !one[1][at] - !other[1][at] || (isDown ? order(other, one) : order(one, other)));
  }

  // A column header. Its button sorts by the column, and reverses the order on a second click.
  head(name, index) {
    const isSorted = this.sorted.column === index;
    const sort = () => {
      this.sorted = { column: index, isDown: isSorted && !this.sorted.isDown };
      this.update();
      this.changed();
    };
    const sign = isSorted ? (this.sorted.isDown ? " ▼" : " ▲") : "";
    return element(
      "th",
      { scope: "col", "aria-sort": isSorted ? (this.sorted.isDown ? "descending" : "ascending") : null },
      element("button", { type: "button", data: { key: `sort ${index}` }, onclick: sort }, name, element("span", { "aria-hidden": "true" }, sign)),
    );
  }

  row(section, key, [first, ...rest], item) {
    const choose = () => this.choose(this.thing(section, key));
    const head = section === "tries" ? first : element("button", { type: "button", class: "link", data: { key: `row ${key}` }, onclick: choose }, breakable(first));
    const [, ...columns] = this.lists[this.shown][2];
    const cells = rest.map((cell, at) => {
      const [title] = columns[at];
      const tone = cell && TONES[`${section} ${title}`]?.(item);
      const content = cell && element("span", { class: tone ? `state ${tone}` : null }, breakable(cell));
      return element("td", { class: LONG.test(cell) ? "long" : null, data: { title } }, content);
    });
    return element("tr", {}, element("th", { scope: "row" }, head), cells);
  }

  // A name is shown as the container that has it, and a Compose service as its project.
  thing(section, key) {
    if (section === "projects") return { section: "namespaces", key: this.model.section(section).get(key).project };
    if (section !== "names") return { section, key };
    const item = this.model.section("names").get(key);
    const [container] = this.model.containersIn([`${item.peer}\t${item.container}`]);
    return container ? { section: "containers", key: container } : { section: "peers", key: item.peer };
  }
}
