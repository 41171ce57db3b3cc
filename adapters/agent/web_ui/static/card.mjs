// The geometry of a host's card at the current zoom level: the sizes of its title and cells, and what a cell shows.
// Zoomed out, a container is a bar; zoomed in, it shows its name, then also its address, ports and DNS names.

import { HEAD, PAD } from "./layout.mjs";
import { called, isReady, plain } from "./format.mjs";

const TITLE = { min: 14, max: 32 }; // height in pixels of the screen
const TINY = 44; // width of a card that has no room for a name
const PAD_MAX = 9;
const LANES = 7; // links beside each other, and the pixels from one to the next
const LANE = 8;
const NAMED_MIN = { width: 44, height: 10 }; // of a cell with text
export const LINE = 14; // height of a line of text
export const SIGN = 7; // size of the square before a name

// The screen geometry of a card.
export function faceOf(card, view) {
  const [left, top] = view.out(card.x, card.y);
  const width = card.width * view.scale;
  const height = card.height * view.scale;
  const titled = Math.max(TITLE.min, Math.min(TITLE.max, HEAD * view.scale));
  const title = width < TINY ? height / 3 : Math.min(height, titled);
  const pad = Math.min(PAD_MAX, PAD * view.scale);
  const cell = { width: (width - 2 * pad) / card.columns, height: card.room ? Math.max(0.1, height - title - pad) / card.room : 0 };
  const isNamed = cell.width >= NAMED_MIN.width && cell.height >= NAMED_MIN.height;
  const size = cell.height < 11 ? 10 : Math.round(Math.max(11, Math.min(13, 11 * view.scale)));
  const room = cell.width - SIGN - 7;
  // Either all names on a card are abbreviated, or none is.
  return { left, top, width, height, title, pad, cell, isNamed, size, room, isBrief: () => (card.longest() * size) / 11 > room };
}

// The upper left corner of a cell. Containers follow each other down the columns, as in a list.
export function cornerOf(face, card, index) {
  const [column, row] = [Math.floor(index / card.rows), index % card.rows];
  return [face.left + face.pad + column * face.cell.width, face.top + face.title + row * face.cell.height];
}

// The index of the cell at a position; -1 if there is none.
export function cellAt(face, card, x, y) {
  const column = Math.floor((x - face.left - face.pad) / face.cell.width);
  const row = Math.floor((y - face.top - face.title) / face.cell.height);
  const isInside = column >= 0 && column < card.columns && row >= 0 && row < card.rows;
  const index = column * card.rows + row;
  return isInside && index < card.keys.length ? index : -1;
}

// Where a link begins and ends on the screen: in the middle of its cards, but beside other links of the same row or column.
export function endsOf({ one, two }, view) {
  const aside = (((3 * one.order + 5 * two.order) % LANES) - (LANES - 1) / 2) * Math.min(LANE, (one.height * view.scale) / LANES / 1.5);
  const isRow = Math.abs(one.y + one.height / 2 - two.y - two.height / 2) < 1;
  const isColumn = Math.abs(one.x + one.width / 2 - two.x - two.width / 2) < 1;
  return [one, two].map((card) => {
    const [x, y] = view.out(card.x + card.width / 2, card.y + card.height / 2);
    return [x + (isColumn ? aside : 0), y + (isRow ? aside : 0)];
  });
}

// The lines below a container's name, if there is room, most useful first.
export function linesOf(model, key, item) {
  const ports = model.portsOf(key, item);
  const names = model.namesOfContainer(item).map(({ name }) => name.replace(/\.$/, ""));
  return [
    item.waits_for ? `waiting for ${item.waits_for}` : !isReady(item) && (item.crash && item.state === "stopped" ? item.crash : item.state),
    item.addresses.map((address) => address.split("/")[0]).join(", "),
    ports.length && `port ${ports.join(", ")}`,
    item.namespace && `in ${item.namespace}`,
    called(item) !== plain(item) && called(item),
    ...names,
    item.mac,
  ].filter(Boolean);
}
