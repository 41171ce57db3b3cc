// The address bar: the subnets of named networks and, if it is in use, who owns the IP range of each address family.

import { element, refill } from "./dom.mjs";

const NETWORKS_MAX = 5;
const PARTS_MAX = 400; // pieces of one strip; narrower ones could be neither seen nor hit

export class Ranges {
  constructor(parent, model, choose) {
    this.parent = parent;
    this.model = model;
    this.choose = choose;
  }

  update(selected) {
    const strips = new Map();
    for (const [key, item] of this.model.usesRange ? this.model.section("ranges") : []) {
      if (!strips.has(item.part)) strips.set(item.part, []);
      strips.get(item.part).push([key, item]);
    }
    const peer = this.peerOf(selected);
    const order = new Map([...this.model.section("peers").keys()].map((name, index) => [name, index]));
    refill(this.parent, this.networks(selected), [...strips].map(([part, items]) => this.strip(part, items, peer, order)));
  }

  networks(selected) {
    const named = [...this.model.section("networks").values()].filter((item) => item.is_named);
    const piece = (section, key, text) =>
      element("button", {
        type: "button",
        class: `piece network tint2${selected?.section === section && selected.key === key ? " chosen" : ""}`,
        data: { key: `${section} ${key}` },
        onclick: () => this.choose({ section, key }),
      }, text);
    const pieces = named.slice(0, NETWORKS_MAX).map(({ name, subnets }) => piece("networks", name, `${name} ${subnets.join(", ")}`));
    if (named.length > NETWORKS_MAX) pieces.push(piece("lists", "networks", `+${named.length - NETWORKS_MAX}`));
    return named.length ? element("div", { class: "strip", role: "group", "aria-label": "Subnets of the networks" }, element("div", { class: "pieces" }, pieces)) : null;
  }

  peerOf(selected) {
    if (!selected) return null;
    if (selected.section === "peers") return selected.key;
    const item = this.model.section(selected.section).get(selected.key);
    return (item && item.peer) || null;
  }

  strip(part, items, peer, order) {
    const isMarked = ([, item]) => item.peer === peer || item.peer === this.model.host.peer;
    const pieces = (items.length > PARTS_MAX ? withGaps(items.filter(isMarked).slice(0, PARTS_MAX)) : items).map(([key, item]) => {
      if (key === null) return sized(element("span", { class: "piece tint1" }, item.end - item.start > 0.2 ? "other hosts" : ""), item);
      const owner = this.model.label(item.peer);
      const piece = element("button", {
        type: "button",
        tabindex: "-1", // one of hundreds: the list of address ranges is for the keyboard
        class: `piece tint${(order.get(item.peer) ?? 0) % 6}${item.peer === this.model.host.peer ? " mine" : ""}${peer && item.peer === peer ? " chosen" : peer ? " dim" : ""}`,
        title: `${item.lo} – ${item.hi}: ${owner}`,
        "aria-label": `${item.lo} to ${item.hi}: ${owner}`,
        data: { key: `range ${key}` },
        onclick: () => this.choose({ section: "ranges", key }),
      }, item.end - item.start > 0.07 ? owner : "");
      return sized(piece, item);
    });
    return element("div", { class: "strip", role: "group", "aria-label": `Owners of ${part}` }, element("span", { class: "part" }, part), element("div", { class: "pieces" }, pieces));
  }
}

function sized(piece, { start, end }) {
  piece.style.flexGrow = String(Math.max(end - start, 0.0005) * 1000);
  return piece;
}

// Some ranges, and one piece without a key for each stretch of the others.
function withGaps(items) {
  const gap = (at) => [null, { start: items[at - 1]?.[1].end ?? 0, end: items[at]?.[1].start ?? 1 }];
  return [...items.flatMap((item, at) => [gap(at), item]), gap(items.length)];
}
