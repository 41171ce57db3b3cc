// Draws containers at low zoom levels, as one bar each in the colour of its namespace. A host's bars are cached as one
// image, because drawing thousands of them in every frame would be slow.

import { cornerOf } from "./card.mjs";
import { containerTone, isReady } from "./format.mjs";

const SPACES = 7; // colours of namespaces
const CELL = { width: 40, height: 6 }; // size of a container in the image, between its sizes at low and high zoom
const kept = new WeakMap(); // card → cached image and its inputs

export function colourOf(colours, item, namespaces) {
  if (!isReady(item)) return containerTone(item) === "bad" ? colours.lost : colours.muted;
  const space = namespaces.get(item.namespace);
  return space ? spaceColour(colours, space) : colours.container;
}

export function spaceColour(colours, space) {
  return colours[`space${space.index % SPACES}`];
}

// The bar of a container that is not ready has half the length.
export function paintBar(context, { cell }, item, left, top) {
  context.fillRect(left, top + cell.height * 0.15, Math.max(1, (cell.width - 2) / (isReady(item) ? 1 : 2)), Math.max(1, cell.height * 0.7));
}

// Draw all bars of a card at once.
export function paintBars(context, { model, colours }, card, face) {
  const known = kept.get(card);
  const image = known && known.colours === colours ? known.image : imageOf(card, model, colours);
  if (!known || known.image !== image) kept.set(card, { image, colours });
  context.drawImage(image, ...cornerOf(face, card, 0), face.cell.width * card.columns, face.cell.height * card.rows);
}

// One image is used at every zoom level, because redrawing it while zooming would cost more than it saves.
function imageOf(card, model, colours) {
  const canvas = new OffscreenCanvas(CELL.width * card.columns, CELL.height * card.rows);
  const context = canvas.getContext("2d");
  const namespaces = model.section("namespaces");
  const section = model.section("containers");
  const face = { left: 0, top: 0, pad: 0, title: 0, cell: CELL };
  card.keys.forEach((key, index) => {
    context.fillStyle = colourOf(colours, section.get(key), namespaces);
    paintBar(context, face, section.get(key), ...cornerOf(face, card, index));
  });
  return canvas.transferToImageBitmap();
}
