// Lays out the hosts, each as a card with its containers in rows. A few hosts are placed on a ring, so that every link
// is visible; more are placed in rows, sorted by name. The layout depends only on the hosts, their container counts and
// the window's shape, so that nothing moves when a link goes up or down.

import { measure } from "./text_metrics.mjs";
import { called, inOrder, plain } from "./format.mjs";

export const HEAD = 24; // height of a card's title; all sizes are pixels at scale 1
export const PAD = 7;
export const NAME_FONT = "11px system-ui, sans-serif";
const CELL = { width: 118, height: 17 };
const GAP = { few: [44, 34], many: [26, 24] };
const MANY = 40; // hosts
const WIDER_MAX = 1.7; // how much wider cards, and gaps, may become to use the space
const GAP_MAX = 2.6; // how much higher gaps may become
const RING_MAX = 12; // hosts on a ring
const RING_GAP = 74;
const RING_LOSS = 0.62; // how much smaller than in rows a ring may be drawn
const RING_SCALE_MIN = 0.6; // from which a ring is used in any case: in a row or column, a link seems to end at each card that it passes
const FLATNESSES = [0.4, 0.5, 0.65, 0.8, 1, 1.3, 1.7];
const MOVE_MS = 350;
const SHAPE_CHANGE = 1.2; // the change in a window's aspect ratio that triggers a new layout

export class Layout {
  constructor(moved) {
    this.moved = moved;
    this.hosts = new Map(); // key → card: as `cardsOf` makes it, with its place
    this.containers = new Map(); // id → { card, index }
    this.links = [];
    this.relayed = []; // as `links`, for the pairs without one
    this.shape = "";
    this.aspect = 1;
    this.isCalm = matchMedia("(prefers-reduced-motion: reduce)");
  }

  // Update the layout. `width` and `height` are those of the window.
  update(model, width, height) {
    const cards = cardsOf(model);
    const shape = cards.map((card) => `${card.key} ${card.columns} ${card.rows}`).join("\n");
    const aspect = width / height;
    const isTurned = Math.max(aspect / this.aspect, this.aspect / aspect) > SHAPE_CHANGE;
    const before = this.hosts;
    for (const card of cards) Object.assign(card, before.has(card.key) ? placeOf(before.get(card.key)) : {});
    this.hosts = new Map(cards.map((card) => [card.key, card]));
    this.containers = new Map(cards.flatMap((card) => card.keys.map((key, index) => [key, { card, index }])));
    this.links = this.linesOf(model.section("links"));
    this.relayed = this.linesOf(model.section("relayed"));
    if (shape === this.shape && !isTurned) return;
    this.shape = shape;
    this.aspect = aspect;
    this.go(cards, placesOf(cards, aspect, height), !before.size || this.isCalm.matches);
  }

  // The items of a section that join two hosts, each with the cards at its ends.
  linesOf(section) {
    return [...section]
      .map(([key, link]) => ({ key, link, one: this.hosts.get(link.one), two: this.hosts.get(link.two) }))
      .filter(({ one, two }) => one && two);
  }

  // Move the cards to their positions, immediately or with an animation.
  go(cards, places, isAtOnce) {
    const begin = performance.now();
    this.begin = begin;
    const ways = cards.map((card, index) => {
      const { x, y } = places[index];
      const isNew = card.x === undefined;
      const way = { key: card.key, x, y, dx: isNew ? 0 : card.x - x, dy: isNew ? 0 : card.y - y };
      Object.assign(card, places[index]);
      return way;
    });
    const step = () => {
      if (this.begin !== begin) return; // the next move has begun
      const part = isAtOnce ? 1 : Math.min(1, (performance.now() - begin) / MOVE_MS);
      const rest = (1 - part) ** 3;
      for (const { key, x, y, dx, dy } of ways) {
        // The card may be another one by now, with newer data.
        Object.assign(this.hosts.get(key), { x: x + rest * dx, y: y + rest * dy });
      }
      if (part < 1) requestAnimationFrame(step);
      this.moved();
    };
    step();
  }

  bounds() {
    return this.hosts.size ? boxOf([...this.hosts.values()]) : { left: -100, top: -100, right: 100, bottom: 100 };
  }
}

// One card per host, sorted by name. Cards have the same width, except that a host with far more containers than the
// others spans two or more columns.
function cardsOf(model) {
  const peers = [...model.section("peers")].sort(([one], [other]) => inOrder(model.label(one), model.label(other)) || inOrder(one, other));
  const numbers = peers.map(([key]) => (model.containersOf.get(key) || []).length).sort((one, other) => one - other);
  const usual = numbers[Math.floor(numbers.length / 2)] || 0;
  const columns = Math.max(1, Math.round(Math.sqrt(usual * 0.3)));
  const rowsMax = Math.max(6, 2 * Math.ceil(usual / columns));
  return peers.map(([key, item], order) => {
    const keys = sorted(model, key);
    // Measured when names are first shown: for thousands of containers it would take seconds.
    const items = keys.map((id) => model.section("containers").get(id));
    let width;
    const longest = () => (width ??= Math.max(0, ...items.map((one) => measure(plain(one), NAME_FONT))));
    const span = Math.max(1, Math.ceil(Math.sqrt(keys.length / (columns * rowsMax))));
    return { key, item, order, keys, longest, span, columns: columns * span, rows: Math.ceil(keys.length / (columns * span)) };
  });
}

function sorted(model, peer) {
  const section = model.section("containers");
  const all = (model.containersOf.get(peer) || []).map((key) => [key, section.get(key)]);
  all.sort(([, one], [, other]) => inOrder(one.namespace || "", other.namespace || "") || inOrder(called(one), called(other)));
  return all.map(([key]) => key);
}

// Place and size of a card; `room` is the number of rows that it has room for.
function placeOf({ x, y, width, height, room }) {
  return { x, y, width, height, room };
}

function heightOf(rows) {
  return HEAD + (rows ? rows * CELL.height + PAD : 0);
}

function gapOf(number) {
  return number > MANY ? GAP.many : GAP.few;
}

// The width of a card that is as wide as some others and the gaps between them.
function widthOf(card, gap) {
  return card.columns * CELL.width + 2 * PAD * card.span + (card.span - 1) * gap;
}

// The card positions that allow the largest scale in a window of the given aspect ratio and height.
function placesOf(cards, aspect, height) {
  if (!cards.length) return [];
  const rows = inRows(cards, aspect);
  const ring = cards.length > 1 && cards.length <= RING_MAX && onRing(cards, aspect);
  const scaleMin = Math.min(RING_LOSS * scaleOf(rows, aspect), RING_SCALE_MIN / height);
  if (ring && scaleOf(ring, aspect) >= scaleMin) return ring;
  const box = boxOf(rows);
  const wider = Math.max(1, Math.min(WIDER_MAX, (aspect * (box.bottom - box.top)) / (box.right - box.left)));
  return rows.map((place) => ({ ...place, x: place.x * wider, width: place.width * wider }));
}

function inRows(cards, aspect) {
  const [gapX, gapY] = gapOf(cards.length);
  const slot = (widthOf(cards[0], gapX) + gapX) / cards[0].span;
  const slots = cards.reduce((sum, card) => sum + card.span, 0);
  let best = null;
  for (let most = Math.max(...cards.map((card) => card.span)); most <= slots; most += 1) {
    const rows = brokenInto(cards, most);
    const height = rows.reduce((sum, row) => sum + heightOf(row.room) + gapY, -gapY);
    const scale = Math.min(aspect / (most * slot - gapX), 1 / height);
    if (!best || scale > best.scale) best = { rows, height, scale };
  }
  // What is left over of the window makes the gaps higher, which is where links are seen.
  const spare = (1 / best.scale - best.height) / Math.max(1, best.rows.length - 1);
  const gap = gapY + Math.min(spare, gapY * (GAP_MAX - 1));
  let top = 0;
  return best.rows.flatMap(({ members, room }) => {
    const [y, height] = [top, heightOf(room)];
    top += height + gap;
    return members.map(({ card, at }) => ({ x: at * slot, y, width: widthOf(card, gapX), height, room }));
  });
}

// Rows of cards, each at most as wide as some number of usual cards.
function brokenInto(cards, most) {
  const rows = [];
  let used = Infinity;
  for (const card of cards) {
    if (used + card.span > most) {
      rows.push({ members: [], room: 0 });
      used = 0;
    }
    const row = rows[rows.length - 1];
    row.members.push({ card, at: used });
    row.room = Math.max(row.room, card.rows);
    used += card.span;
  }
  return rows;
}

function onRing(cards, aspect) {
  const first = cards.length === 2 ? Math.PI : -Math.PI / 2 + (cards.length % 2 ? 0 : Math.PI / cards.length);
  const sizes = cards.map((card) => ({ width: widthOf(card, GAP.few[0]), height: heightOf(card.rows), room: card.rows }));
  const rings = FLATNESSES.map((flatness) => {
    for (let radius = 80; ; radius *= 1.06) {
      const places = sizes.map((size, index) => {
        const angle = first + (2 * Math.PI * index) / cards.length;
        const [x, y] = [radius * Math.cos(angle), radius * flatness * Math.sin(angle)];
        return { ...size, x: x - size.width / 2, y: y - size.height / 2 };
      });
      if (!places.some((one, index) => places.slice(0, index).some((other) => isTooNear(one, other)))) return places;
    }
  });
  return rings.reduce((best, ring) => (scaleOf(ring, aspect) > scaleOf(best, aspect) ? ring : best));
}

function isTooNear(one, other) {
  const isBeside = one.x >= other.x + other.width + RING_GAP || other.x >= one.x + one.width + RING_GAP;
  const isBelow = one.y >= other.y + other.height + RING_GAP || other.y >= one.y + one.height + RING_GAP;
  return !isBeside && !isBelow;
}

function boxOf(places) {
  const box = { left: Infinity, top: Infinity, right: -Infinity, bottom: -Infinity };
  for (const { x, y, width, height } of places) {
    box.left = Math.min(box.left, x);
    box.top = Math.min(box.top, y);
    box.right = Math.max(box.right, x + width);
    box.bottom = Math.max(box.bottom, y + height);
  }
  return box;
}

function scaleOf(places, aspect) {
  const box = boxOf(places);
  return Math.min(aspect / (box.right - box.left), 1 / (box.bottom - box.top));
}
