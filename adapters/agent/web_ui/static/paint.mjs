// Draws the topology map on the canvas, or as SVG (`svg.mjs`). All coordinates are window pixels.
//
// Links are drawn first and cards on top, so no link crosses a name. Faded items are drawn below highlighted ones.

import { colourOf, paintBar, paintBars, spaceColour } from "./bars.mjs";
import { LINE, SIGN, cornerOf, endsOf, faceOf, linesOf } from "./card.mjs";
import { reachOf, wayOf } from "./highlight.mjs";
import { CHIP_FONT, hasProblem } from "./chips.mjs";
import { viaText } from "./route_text.mjs";
import { fitted, measure } from "./text_metrics.mjs";
import { TRANSPORTS, brief, bytesPerSecond, containerTone, isReady, plain, transportOf } from "./format.mjs";

const FAMILY = "system-ui, sans-serif";
const FADED = 0.28;
const FADED_LINK = 0.07;
const BAR = 0.62; // opacity of containers that have no name yet
const CROWDED = 3; // links per host, from which usual links recede
const RECEDED = 0.16;
const RECEDED_MAX = 1500; // links, from which usual ones are drawn only for the selection
const HOSTS_MAX = 400; // from which that holds for slow links, too: they would cover the hosts
const BAR_MIN = 1.5; // height in pixels of a container that is drawn by itself
const ROUND_MIN = 90; // width in pixels of a card with round corners
const BADGES_MAX = 48;
const BADGE_PLACES = [0.5, 0.3, 0.7, 0.12, 0.88]; // along the visible part of a link; the first free one is used
const FEW = 12; // hosts to which a service or policy has lines, and relayed pairs whose lines all have a label
const RELAYED_DASHES = [7, 6];

// `scene` has: model, layout, view, shelf, colours, lineColours, bright, lit, guarded, selected, found.
export function paint(context, scene) {
  const faces = new Map();
  for (const card of scene.layout.hosts.values()) faces.set(card, faceOf(card, scene.view));
  const isSeen = ({ left, top, width, height }) =>
    left < scene.view.width && top < scene.view.height && left + width > 0 && top + height > 0;
  const cards = [...faces.keys()].filter((card) => isSeen(faces.get(card)));
  const isBright = (section, key) => !scene.bright || scene.bright.has(`${section} ${key}`);
  const part = { ...scene, context, faces, isBright };
  const [near, far] = [[], []];
  for (const card of cards) (isBright("peers", card.key) ? near : far).push(card);
  paintLinks(part, scene.layout.links.filter(({ key }) => !isBright("links", key)), FADED_LINK);
  paintRelayed(part, scene.layout.relayed.filter(({ key }) => !isBright("relayed", key)), FADED_LINK);
  paintCards(part, far, FADED);
  paintWay(part);
  paintRelayed(part, scene.layout.relayed.filter(({ key }) => isBright("relayed", key)), 1);
  paintLinks(part, scene.layout.links.filter(({ key }) => isBright("links", key)), 1);
  paintReach(part);
  paintCards(part, near, 1);
  paintBadges(part);
  paintShelf(part);
  context.globalAlpha = 1;
}

function addLine(context, link, view) {
  const [from, to] = endsOf(link, view);
  context.moveTo(...from);
  context.lineTo(...to);
}

function isCrowdedWith(layout) {
  return layout.links.length > CROWDED * layout.hosts.size;
}

// All links of one style form one path, because a stroke for each would be too slow.
function paintLinks({ context, model, layout, view, lineColours, selected, bright, isMoving }, links, opacity) {
  const isCrowded = (!bright || opacity < 1) && isCrowdedWith(layout);
  const looks = new Map();
  for (const link of links) {
    const transport = transportOf(link.link);
    const rate = model.rates[link.key];
    const isChosen = selected && selected.section === "links" && selected.key === link.key;
    const isUsual = isCrowded && !rate && !link.link.is_lossy && (transport !== "stream" || layout.hosts.size > HOSTS_MAX);
    if (isUsual && (isMoving || opacity < 1 || layout.links.length > RECEDED_MAX)) continue;
    const width = isChosen ? 5 : rate ? Math.min(4.5, 2 + Math.log10(1 + rate[0] + rate[1]) * 0.35) : isUsual ? 1 : 1.8;
    const look = `${transport} ${Math.round(2 * width) / 2} ${isUsual ? RECEDED : 1}`;
    if (looks.has(look)) looks.get(look).push(link);
    else looks.set(look, [link]);
  }
  for (const [look, members] of looks) {
    const [transport, width, strength] = look.split(" ");
    context.strokeStyle = lineColours[transport];
    context.lineWidth = Number(width);
    context.globalAlpha = opacity * Number(strength);
    context.setLineDash(TRANSPORTS[transport].dashes);
    context.beginPath();
    for (const link of members) addLine(context, link, view);
    context.stroke();
  }
  context.setLineDash([]);
}

// A thin dashed line joins two hosts whose traffic is relayed. Many such lines recede, so that the links stay visible.
function paintRelayed({ context, view, colours, bright }, pairs, opacity) {
  if (!pairs.length) return;
  const isCrowded = pairs.length > FEW && (!bright || opacity < 1);
  context.globalAlpha = opacity * (isCrowded ? RECEDED : 1);
  context.strokeStyle = colours.muted;
  context.lineWidth = 1.2;
  context.setLineDash(RELAYED_DASHES);
  context.beginPath();
  for (const pair of pairs) addLine(context, pair, view);
  context.stroke();
  context.setLineDash([]);
}

function paintWay({ context, model, layout, view, colours, selected }) {
  const keys = new Set(wayOf(model, selected));
  if (!keys.size) return;
  context.globalAlpha = 0.3;
  context.strokeStyle = colours.accent;
  context.lineWidth = 12;
  context.beginPath();
  for (const link of layout.links) if (keys.has(link.key)) addLine(context, link, view);
  context.stroke();
}

// From the chip of a service to its hosts; for a policy, also from the hosts that may send.
function paintReach({ context, model, shelf, layout, faces, colours, selected }) {
  const isIts = ({ thing }) => thing.section === selected.section && thing.key === selected.key;
  const chip = selected && shelf.flatMap(({ chips }) => chips).find(isIts);
  if (!chip) return;
  const [x, y] = [chip.x + chip.width / 2, chip.y + chip.height];
  const reach = reachOf(model, selected);
  if (reach.length > FEW) return; // the highlighted containers show it more clearly
  context.globalAlpha = 0.8;
  context.strokeStyle = colours.accent;
  context.fillStyle = colours.accent;
  context.lineWidth = 1.6;
  for (const { peer, isTo } of reach) {
    const face = faces.get(layout.hosts.get(peer));
    if (!face) continue;
    const [left, top] = [face.left + face.width * (isTo ? 0.5 : 0.3), face.top];
    context.setLineDash(isTo ? [] : [5, 4]);
    context.beginPath();
    context.moveTo(x, y);
    context.lineTo(left, top);
    context.stroke();
    paintArrow(context, isTo ? [x, y] : [left, top], isTo ? [left, top] : [x, y]);
  }
  context.setLineDash([]);
}

function paintArrow(context, from, [x, y]) {
  const angle = Math.atan2(y - from[1], x - from[0]);
  context.beginPath();
  context.moveTo(x, y);
  for (const turn of [2.75, -2.75]) context.lineTo(x + 9 * Math.cos(angle + turn), y + 9 * Math.sin(angle + turn));
  context.fill();
}

function paintCards(part, cards, opacity) {
  const { context, colours, faces, found } = part;
  for (const card of cards) {
    const { left, top, width, height, title } = faces.get(card);
    const { is_me: isMe, is_reachable: isReachable } = card.item;
    const isFound = found.has(`peers ${card.key}`);
    // Rounded corners are slow to draw, and invisible at low zoom levels.
    const corner = width < ROUND_MIN ? 0 : Math.min(7, height / 4);
    const isWhole = !card.rows || height <= title + 1;
    context.globalAlpha = 1;
    context.fillStyle = colours.surface;
    fillBox(context, left, top, width, height, corner);
    context.globalAlpha = opacity;
    context.fillStyle = isMe ? colours.me : isReachable ? colours.halo : colours.surface;
    fillBox(context, left, top, width, title, corner && !isWhole ? [corner, corner, 0, 0] : corner);
    context.strokeStyle = isFound ? colours.found : isReachable ? (isMe ? colours.me : colours.edge) : colours.lost;
    context.lineWidth = isFound ? 3 : isMe || !isReachable ? 1.6 : 1;
    context.setLineDash(isReachable ? [] : [4, 3]);
    if (corner) {
      context.beginPath();
      context.roundRect(left, top, width, height, corner);
      context.stroke();
    } else context.strokeRect(left, top, width, height);
  }
  context.setLineDash([]);
  for (const card of cards) paintCells(part, card, opacity);
  for (const card of cards) paintTitle(part, card, opacity);
}

function fillBox(context, left, top, width, height, corner) {
  if (!corner) {
    context.fillRect(left, top, width, height);
    return;
  }
  context.beginPath();
  context.roundRect(left, top, width, height, corner);
  context.fill();
}

function paintTitle({ context, model, colours, faces, selected }, card, opacity) {
  const { left, top, width, height, title, pad } = faces.get(card);
  const size = Math.max(11, Math.min(15, title * 0.56));
  const font = `600 ${Math.round(size)}px ${FAMILY}`;
  const { is_me: isMe, is_reachable: isReachable } = card.item;
  const edge = Math.max(3, Math.min(pad + 1, 9));
  const name = fitted(model.label(card.key), font, width - 2 * edge);
  context.globalAlpha = opacity;
  context.textAlign = "left";
  context.textBaseline = "middle";
  context.font = font;
  context.fillStyle = isMe ? colours.surface : isReachable ? colours.ink : colours.lost;
  if (title >= 11) context.fillText(name, left + edge, top + title / 2 + 0.5);
  const note = isReachable ? card.item.address : "unreachable";
  const noteFont = `11px ${FAMILY}`;
  if (note && measure(name, font) + measure(note, noteFont) + 3 * edge < width) {
    context.font = noteFont;
    context.textAlign = "right";
    context.fillText(note, left + width - edge, top + title / 2 + 0.5);
    context.textAlign = "left";
  }
  if (selected && selected.section === "peers" && selected.key === card.key) ring(context, colours, left, top, width, height, 9);
}

function ring(context, colours, left, top, width, height, corner) {
  context.globalAlpha = 1;
  context.strokeStyle = colours.accent;
  context.lineWidth = 3;
  context.beginPath();
  context.roundRect(left - 3, top - 3, width + 6, height + 6, corner);
  context.stroke();
}

function paintCells(part, card, opacity) {
  const { context, model, layout, colours, faces, isBright, lit, guarded, found, selected } = part;
  const face = faces.get(card);
  const number = lit ? lit.get(card.key) || 0 : card.keys.length;
  if (layout.hosts.size > HOSTS_MAX && face.cell.height < BAR_MIN) {
    context.globalAlpha = (number ? opacity : FADED) * BAR;
    context.fillStyle = number && found.size ? colours.found : colours.container;
    context.fillRect(...cornerOf(face, card, 0), face.cell.width * card.columns, face.cell.height * card.rows);
    return;
  }
  const isEven = number === 0 || number === card.keys.length;
  if (!face.isNamed && isEven && !found.size && !(number && guarded.size) && context.drawImage) {
    context.globalAlpha = (number ? opacity : FADED) * BAR;
    if (number || card.keys.length) paintBars(context, part, card, face);
    return;
  }
  const section = model.section("containers");
  const namespaces = model.section("namespaces");
  card.keys.forEach((key, index) => {
    const item = section.get(key);
    const [left, top] = cornerOf(face, card, index);
    const isFound = found.has(`containers ${key}`);
    context.globalAlpha = (isBright("containers", key) ? opacity : FADED) * (face.isNamed || isFound ? 1 : BAR);
    context.fillStyle = isFound ? colours.found : guarded.has(key) ? colours.accent : colourOf(colours, item, namespaces);
    if (face.isNamed) paintNamed(part, face, key, item, left, top);
    else paintBar(context, face, item, left, top);
    if (selected && selected.section === "containers" && selected.key === key) {
      ring(context, colours, left + 2, top + 1, face.cell.width - 6, face.cell.height - 3, 5);
    }
  });
}

function paintNamed({ context, model, colours, guarded }, { cell, size, room, isBrief }, key, item, left, top) {
  const isGuarded = guarded.has(key);
  const font = `${isGuarded ? "600 " : ""}${size}px ${FAMILY}`;
  const lines = cell.height < 2 * LINE ? [] : linesOf(model, key, item).slice(0, Math.floor((cell.height - 2) / LINE) - 1);
  const first = top + (cell.height - lines.length * LINE) / 2;
  if (!isReady(item)) {
    context.strokeStyle = context.fillStyle;
    context.lineWidth = 1.6;
    context.strokeRect(left + 1, first - SIGN / 2, SIGN - 1, SIGN - 1);
  } else context.fillRect(left, first - SIGN / 2, SIGN, SIGN);
  const isFailing = containerTone(item) === "bad";
  const name = fitted(isBrief() ? brief(item) : plain(item), font, room);
  context.font = font;
  context.fillStyle = isFailing ? colours.lost : isGuarded ? colours.accent : colours.ink;
  context.textAlign = "left";
  context.textBaseline = "middle";
  context.fillText(name, left + SIGN + 5, first + 0.5);
  const small = `11px ${FAMILY}`;
  // Without a line for it, the state follows the name.
  const stateLeft = isFailing && !lines.length && room - measure(item.state, small);
  if (stateLeft && stateLeft > measure(name, font) + SIGN) {
    context.font = small;
    context.fillText(item.state, left + SIGN + 5 + stateLeft, first + 0.5);
  }
  if (!lines.length) return;
  context.font = small;
  context.fillStyle = colours.muted;
  lines.forEach((line, index) => {
    context.fillText(fitted(line, small, room), left + SIGN + 5, first + (index + 1) * LINE + 0.5);
  });
}

// The badges of the highlighted lines, the most important first. Each has the texts that it may show, the longest first.
function badgesOf({ model, layout, bright, isBright }) {
  const hasLocks = bright || !isCrowdedWith(layout);
  const badges = [];
  for (const line of layout.links.filter(({ key }) => isBright("links", key))) {
    const { link } = line;
    const rate = model.rates[line.key];
    const hasLock = link.encrypted !== null && link.state === "established";
    const marks = [link.is_lossy && "▲ lossy", link.is_punched && hasLocks && "punched"].filter(Boolean);
    if (!rate && !marks.length && !(hasLocks && hasLock)) continue;
    const texts = [rate && [...marks, bytesPerSecond(rate[0] + rate[1])].join(" · "), marks.join(" · ")].filter(Boolean);
    // Without room for a text, the padlock is drawn alone.
    if (hasLock && !link.is_lossy) texts.push("");
    const rank = link.is_lossy ? 0 : rate || marks.length ? 2 : 3;
    badges.push({ line, texts, rank, encrypted: link.encrypted, isWarning: link.is_lossy });
  }
  const pairs = layout.relayed.filter(({ key }) => isBright("relayed", key));
  for (const line of bright || pairs.length <= FEW ? pairs : []) {
    badges.push({ line, texts: [viaText(model, line.link)], rank: 1, encrypted: null });
  }
  return badges.sort((one, other) => one.rank - other.rank).slice(0, BADGES_MAX);
}

// Draw a padlock, which is crossed out if the link is unencrypted, and a text. Only a warning may cover a card.
function paintBadges(part) {
  const { context, view, faces, colours } = part;
  const taken = [...faces.values()].map(({ left, top, width, height }) => [left, top, left + width, top + height]);
  const isFree = (box) => !taken.some((other) => box[0] < other[2] && box[2] > other[0] && box[1] < other[3] && box[3] > other[1]);
  for (const { line, texts, encrypted, isWarning } of badgesOf(part)) {
    const places = BADGE_PLACES.map((share) => visiblePoint(endsOf(line, view), faces.get(line.one), faces.get(line.two), share));
    for (const text of texts) {
      const width = (encrypted === null ? 0 : 14) + (text ? measure(text, `11px ${FAMILY}`) + 10 : 4);
      const boxAt = ([x, y]) => [x - width / 2 - 2, y - 10, x + width / 2 + 2, y + 10];
      const place = places.find((point) => isFree(boxAt(point))) || (isWarning && text === texts.at(-1) && places[0]);
      if (!place) continue;
      taken.push(boxAt(place));
      paintBadge(context, colours, place, { width, text, encrypted, isWarning });
      break;
    }
  }
}

function paintBadge(context, colours, [x, y], { width, text, encrypted, isWarning }) {
  context.globalAlpha = 1;
  context.fillStyle = colours.ground;
  context.beginPath();
  context.roundRect(x - width / 2, y - 9, width, 18, 9);
  context.fill();
  if (isWarning) {
    context.strokeStyle = colours.warn;
    context.lineWidth = 1.4;
    context.stroke();
  }
  let left = x - width / 2 + 5;
  context.fillStyle = colours.muted;
  if (encrypted !== null) {
    context.strokeStyle = colours.muted;
    context.lineWidth = 1.4;
    if (encrypted) context.fillRect(left, y - 1, 8, 6);
    else context.strokeRect(left, y - 1, 8, 6);
    context.beginPath();
    context.arc(left + 4, y - 1, 2.6, Math.PI, 0);
    if (!encrypted) {
      context.moveTo(left - 3, y - 6);
      context.lineTo(left + 11, y + 7);
    }
    context.stroke();
    left += 12;
  }
  context.fillStyle = isWarning ? colours.warn : colours.ink;
  context.font = `11px ${FAMILY}`;
  context.textAlign = "left";
  context.textBaseline = "middle";
  if (text) context.fillText(text, left, y + 0.5);
}

// A point on that part of the line between two cards that neither covers.
function visiblePoint([from, to], one, two, share) {
  const [dx, dy] = [to[0] - from[0], to[1] - from[1]];
  const covered = ({ width, height }) => Math.min(0.5, Math.min(width / 2 / Math.abs(dx || 1e-9), height / 2 / Math.abs(dy || 1e-9)));
  const along = covered(one) + share * (1 - covered(one) - covered(two));
  return [from[0] + along * dx, from[1] + along * dy];
}

function paintShelf({ context, shelf, colours, selected, found, view }) {
  context.textBaseline = "middle";
  context.textAlign = "left";
  context.font = CHIP_FONT;
  context.globalAlpha = 1;
  context.fillStyle = colours.ground;
  context.fillRect(0, 0, view.width, view.top);
  for (const { title, x, y, chips } of shelf) {
    context.fillStyle = colours.muted;
    context.fillText(title, x, y + 0.5);
    for (const chip of chips) paintChip(context, colours, chip, { selected, found });
  }
}

function paintChip(context, colours, { thing, text, item, hasDot, x, y, width, height, pad, dot }, { selected, found }) {
  const isChosen = selected && selected.section === thing.section && selected.key === thing.key;
  const isBad = hasProblem(item);
  context.globalAlpha = 1;
  context.fillStyle = isChosen ? (isBad ? colours.lost : colours.accent) : item ? colours.surface : colours.ground;
  const isFound = found.has(`${thing.section} ${thing.key}`);
  context.strokeStyle = isFound ? colours.found : isBad ? colours.lost : isChosen ? colours.accent : colours.edge;
  context.lineWidth = isFound ? 3 : isBad ? 1.5 : 1;
  context.beginPath();
  context.roundRect(x, y, width, height, 11);
  context.fill();
  if (item) context.stroke();
  if (hasDot) {
    context.fillStyle = spaceColour(colours, item);
    context.fillRect(x + pad, y + height / 2 - SIGN / 2, SIGN, SIGN);
  }
  context.fillStyle = isChosen ? colours.surface : isBad ? colours.lost : item ? colours.ink : colours.muted;
  const room = width - 2 * pad - (hasDot ? dot : 0) + 1;
  context.fillText(fitted(text, CHIP_FONT, room), x + pad + (hasDot ? dot : 0), y + height / 2 + 0.5);
}
