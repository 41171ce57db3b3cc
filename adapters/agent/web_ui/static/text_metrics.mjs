// Measures and truncates text. Widths are cached, because measuring is slow and a frame may have a thousand labels.

const KEPT_MAX = 20000;
const SIGNS_MIN = 3; // the fewest characters worth showing of a truncated text
const context = document.createElement("canvas").getContext("2d");
const widths = new Map(); // font → text → pixels
let kept = 0;

export function measure(text, font) {
  let known = widths.get(font);
  if (!known) widths.set(font, (known = new Map()));
  let width = known.get(text);
  if (width === undefined) {
    if (++kept > KEPT_MAX) {
      widths.clear();
      kept = 0;
      return measure(text, font);
    }
    context.font = font;
    width = context.measureText(text).width;
    known.set(text, width);
  }
  return width;
}

// The text, cut if it is wider than the room; empty if too little of it would be left.
export function fitted(text, font, room) {
  const width = measure(text, font);
  if (width <= room) return text;
  const signs = Math.floor((text.length * room) / width) - 1;
  return signs < SIGNS_MIN ? "" : `${text.slice(0, signs).trimEnd()}…`;
}
