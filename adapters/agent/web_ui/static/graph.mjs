// The topology map's canvas: redraws it when something has changed, and hit-tests mouse and touch input.

import { cellAt, endsOf, faceOf } from "./card.mjs";
import { byId, onFrame } from "./dom.mjs";
import { brightOf, guardedOf, litOf } from "./highlight.mjs";
import { Layout } from "./layout.mjs";
import { paint } from "./paint.mjs";
import { heightOf, shelfOf } from "./chips.mjs";
import { notesOf, pairName, viaText } from "./route_text.mjs";
import { svgOf } from "./svg.mjs";
import { measure } from "./text_metrics.mjs";
import { View } from "./viewport.mjs";
import { TRANSPORTS, bytesPerSecond, called, count, encryptionOf, transportOf } from "./format.mjs";

const COLOURS = ["ink", "muted", "ground", "surface", "halo", "edge", "me", "container", "lost", "accent", "found", "warn"];
const SPACES = ["space0", "space1", "space2", "space3", "space4", "space5", "space6"];
const NEAR = 8; // hit tolerance in pixels
const FAR = 0.1; // scale below which no host has a name; selecting one zooms in
const REST_MS = 150;
const CELL_MIN = 6; // height in pixels of a cell that can be hit; below it, the card is

export class Graph {
  constructor(model, chosen) {
    this.model = model;
    this.canvas = byId("canvas");
    this.tip = byId("tip");
    this.draw = onFrame(() => this.paint());
    this.shelf = [];
    this.selected = null;
    this.hovered = null;
    this.found = new Set();
    this.isMoving = false;
    this.view = new View(
      this.canvas,
      () => this.move(),
      (x, y, pointer) => chosen(this.at(x, y, pointer === "touch" ? 2 * NEAR : NEAR)),
      (x, y) => this.hover(this.at(x, y, NEAR), x, y),
    );
    this.layout = new Layout(() => {
      if (this.view.isFitted) this.fit();
      this.draw();
    });
    new ResizeObserver(() => this.resize()).observe(this.canvas);
    this.observePixels();
    this.readColours();
  }

  // A canvas is sharp only if its size matches the device pixels exactly, which only some browsers report.
  observePixels() {
    const observer = new ResizeObserver(([{ devicePixelContentBoxSize: [size] }]) => {
      this.pixels = size;
      this.resize();
    });
    try {
      observer.observe(this.canvas, { box: "device-pixel-content-box" });
    } catch {
      this.pixels = null;
    }
  }

  readColours() {
    const style = getComputedStyle(document.documentElement);
    const read = (name) => style.getPropertyValue(name).trim();
    this.colours = Object.fromEntries([...COLOURS, ...SPACES].map((name) => [name, read(`--${name}`)]));
    this.lineColours = Object.fromEntries(Object.entries(TRANSPORTS).map(([name, { colour }]) => [name, read(colour)]));
    this.draw();
  }

  resize() {
    const { clientWidth, clientHeight } = this.canvas;
    if (!clientWidth) return;
    const ratio = window.devicePixelRatio || 1;
    this.canvas.width = this.pixels ? this.pixels.inlineSize : clientWidth * ratio;
    this.canvas.height = this.pixels ? this.pixels.blockSize : clientHeight * ratio;
    const isOther = Math.abs(clientWidth - this.view.width) > this.view.width / 5; // turned round, or another view
    this.view.width = clientWidth;
    this.view.height = clientHeight;
    this.update();
    if (isOther) this.fit();
  }

  update() {
    this.shelf = shelfOf(this.model, this.view.width, measure);
    this.view.top = heightOf(this.shelf);
    this.layout.update(this.model, ...this.view.room());
    if (this.view.isFitted) this.fit();
    this.draw();
  }

  fit() {
    this.view.fit(this.layout.bounds());
  }

  // While the map is moving, faint elements are omitted to keep the animation smooth.
  move() {
    this.isMoving = true;
    clearTimeout(this.rest);
    this.rest = setTimeout(() => {
      this.isMoving = false;
      this.draw();
    }, REST_MS);
    this.draw();
  }

  // Zoom towards what is selected, or the middle.
  zoom(factor) {
    const place = this.placeOf(this.selected);
    if (place) this.view.centre(...place);
    this.view.zoom(factor, this.view.width / 2, (this.view.height + this.view.top) / 2);
  }

  select(thing) {
    this.selected = thing;
    const place = this.placeOf(thing);
    if (place && this.canvas.clientWidth && this.view.scale < FAR) this.zoom(1 / this.view.scale);
    if (place && this.canvas.clientWidth) this.view.show(...place);
    this.draw();
  }

  // The position of a host or container on the map; null for other items, which are always visible or have no single
  // one.
  placeOf(thing) {
    const { hosts, containers } = this.layout;
    const host = thing && thing.section === "peers" && hosts.get(thing.key);
    if (host) return [host.x + host.width / 2, host.y + host.height / 2];
    const cell = thing && thing.section === "containers" && containers.get(thing.key);
    if (!cell) return null;
    const { card, index } = cell;
    const [column, row] = [Math.floor(index / card.rows), index % card.rows];
    return [card.x + ((column + 0.5) * card.width) / card.columns, card.y + ((row + 1.5) * card.height) / (card.room + 1)];
  }

  // Hit-test a position on the canvas: chips first, then cards, then links.
  at(x, y, near) {
    for (const { chips } of this.shelf) {
      for (const chip of chips) {
        if (x >= chip.x && x <= chip.x + chip.width && y >= chip.y - 2 && y <= chip.y + chip.height + 2) return chip.thing;
      }
    }
    for (const card of this.layout.hosts.values()) {
      const face = faceOf(card, this.view);
      if (x < face.left || y < face.top || x > face.left + face.width || y > face.top + face.height) continue;
      const index = face.cell.height >= CELL_MIN ? cellAt(face, card, x, y) : -1;
      return index < 0 ? { section: "peers", key: card.key } : { section: "containers", key: card.keys[index] };
    }
    let [best, least] = [null, near];
    // A relayed pair comes first, because it may also have a link that is down.
    for (const section of ["relayed", "links"]) {
      for (const line of this.layout[section]) {
        const distance = distanceTo(...endsOf(line, this.view), x, y);
        if (distance < least) [least, best] = [distance, { section, key: line.key }];
      }
    }
    return best;
  }

  hover(thing, left, top) {
    const key = thing && `${thing.section} ${thing.key}`;
    if (key !== (this.hovered && `${this.hovered.section} ${this.hovered.key}`)) {
      this.hovered = thing;
      this.canvas.classList.toggle("over", Boolean(thing));
      this.tip.textContent = thing ? this.titleOf(thing) : "";
      this.tip.hidden = !this.tip.textContent;
    }
    if (thing) {
      const isRight = left > this.view.width - 240;
      this.tip.style.transform = `translate(${left + (isRight ? -12 : 12)}px, ${top + 14}px)${isRight ? " translateX(-100%)" : ""}`;
    }
  }

  titleOf({ section, key }) {
    const item = this.model.section(section).get(key);
    if (section === "lists") return "show all as a list";
    if (!item) return "";
    if (section === "peers") return `${this.model.label(key)}, ${containers(this.model.countOf(this.model.containersOf.get(key)))}`;
    if (section === "containers") return [called(item), item.state, item.namespace && `in ${item.namespace}`, item.addresses.join(", ") || item.mac].filter(Boolean).join(", ");
    if (section === "namespaces") return `${key}, ${item.problem || containers(this.model.countOf(item.containers))}`;
    if (section === "networks") return [key, ...item.subnets.slice(0, 2), containers(this.model.membersOf(key).length)].join(", ");
    if (section === "services") return `${key}, port ${item.port}: ${item.trouble || "healthy"}`;
    if (section === "problems") return `${item.level}: ${item.message}`;
    if (section === "policies") return item.problem || item.name;
    if (section === "relayed") return `${pairName(this.model, item)}: relayed ${viaText(this.model, item)}`;
    const rate = this.model.rates[key];
    const speed = rate ? `, ${bytesPerSecond(rate[0])} out, ${bytesPerSecond(rate[1])} in` : "";
    const notes = [TRANSPORTS[transportOf(item)].title, encryptionOf(item) || "encryption unknown", ...notesOf(item)];
    return `${pairName(this.model, item)}: ${notes.join(", ")}${speed}`;
  }

  scene() {
    const { model, layout, view, shelf, colours, lineColours, selected, found } = this;
    // The highlighting changes with the data and the selection, not with every frame.
    const now = [model.containersOf, model.hostRoutes, selected, found];
    if (!this.light || now.some((one, index) => one !== this.light.of[index])) {
      const bright = brightOf(model, selected, found);
      this.light = { of: now, bright, lit: litOf(model, bright), guarded: guardedOf(model, selected) };
    }
    const { bright, lit, guarded } = this.light;
    return { model, layout, view, shelf, colours, lineColours, selected, found, bright, lit, guarded };
  }

  paint() {
    if (!this.canvas.clientWidth) return;
    const context = this.canvas.getContext("2d");
    const ratio = this.canvas.width / this.view.width;
    context.setTransform(ratio, 0, 0, ratio, 0, 0);
    context.clearRect(0, 0, this.view.width, this.view.height);
    paint(context, { ...this.scene(), isMoving: this.isMoving });
  }

  // The visible map as the text of an SVG file.
  svg(title) {
    const { width, height } = this.view;
    return svgOf({ width, height, title, ground: this.colours.ground }, (context) => paint(context, this.scene()));
  }
}

function containers(number) {
  return count(number, "container", "containers");
}

function distanceTo(one, two, x, y) {
  const [dx, dy] = [two[0] - one[0], two[1] - one[1]];
  const along = Math.min(1, Math.max(0, ((x - one[0]) * dx + (y - one[1]) * dy) / (dx * dx + dy * dy || 1)));
  return Math.hypot(one[0] + along * dx - x, one[1] + along * dy - y);
}
