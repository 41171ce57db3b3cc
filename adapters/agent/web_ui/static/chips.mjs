// The rows of selectable chips above the hosts: projects or namespaces, networks, services, policies and relayed
// pairs. They keep their position and size while the map moves. Chips that do not fit are counted in a last chip, which
// opens the list.

import { inOrder } from "./format.mjs";
import { pairName, viaText } from "./route_text.mjs";

export const CHIP_FONT = "12px system-ui, sans-serif";
const rowsOf = (model) => [
  ["namespaces", `${model.groupKind}s`, (item) => (item.isStopped ? `${item.name} (stopped)` : item.name)],
  ["networks", "Networks", (item) => item.name],
  ["services", "Services", (item) => `${item.name} :${item.port}`],
  ["policies", "Policies", (item) => item.name],
  ["relayed", "Relayed", (item) => `${pairName(model, item)} ${viaText(model, item)}`],
];
const CHIP = { height: 22, gap: 6, pad: 9, dot: 13 };
const EDGE = { left: 16, right: 60, top: 12 }; // on the right are the buttons
const GROUP_GAP = 22;
const TEXT_MAX = 180;
const PAIR_TEXT_MAX = 280; // it has three names

// Groups of chips for a width: `{title, x, y, chips}`; a chip has its place, text and thing. Groups share a row if they fit.
export function shelfOf(model, width, measure) {
  const groups = [];
  // Chips at the beginning of a row are aligned vertically.
  const widest = Math.max(...rowsOf(model).map(([, title]) => measure(title, CHIP_FONT)));
  let [x, row] = [EDGE.left, 0];
  for (const [section, title, textOf] of rowsOf(model)) {
    const items = [...model.section(section)];
    if (!items.length) continue;
    // Those with a problem come first, because the last ones may not fit.
    items.sort(([, one], [, other]) => hasProblem(other) - hasProblem(one) || inOrder(one.name ?? textOf(one), other.name ?? textOf(other)));
    const chipsAt = (left) => {
      const titleWidth = (left === EDGE.left ? widest : measure(title, CHIP_FONT)) + 10;
      return rowOf(section, items, textOf, { left: left + titleWidth, width, measure });
    };
    let chips = chipsAt(x);
    if (x > EDGE.left && !chips[chips.length - 1].item) {
      [x, row] = [EDGE.left, row + 1];
      chips = chipsAt(x);
    }
    const y = EDGE.top + row * (CHIP.height + CHIP.gap);
    groups.push({ title, x, y: y + CHIP.height / 2, row, chips: chips.map((chip) => ({ ...chip, y })) });
    const last = chips[chips.length - 1];
    x = last.x + last.width + GROUP_GAP;
  }
  return groups;
}

function rowOf(section, items, textOf, { left, width, measure }) {
  const chips = [];
  let x = left;
  const add = (thing, text, item) => {
    const hasDot = section === "namespaces" && item;
    const textMax = section === "relayed" ? PAIR_TEXT_MAX : TEXT_MAX;
    const room = Math.min(measure(text, CHIP_FONT), textMax) + 2 * CHIP.pad + (hasDot ? CHIP.dot : 0);
    const rest = items.length - chips.length - 1;
    const reserve = rest > 0 && item ? measure(`+${rest}`, CHIP_FONT) + 2 * CHIP.pad + CHIP.gap : 0;
    if (item && x + room + reserve > width - EDGE.right) return false;
    chips.push({ thing, text, item, hasDot, x, width: room, height: CHIP.height, pad: CHIP.pad, dot: CHIP.dot });
    x += room + CHIP.gap;
    return true;
  };
  for (const [key, item] of items) {
    if (add({ section, key }, `${hasProblem(item) ? "✕ " : ""}${textOf(item)}`, item)) continue;
    add({ section: "lists", key: section }, `+${items.length - chips.length}`, null);
    break;
  }
  return chips;
}

export function hasProblem(item) {
  return Boolean(item && (item.trouble || item.problem));
}

export function heightOf(groups) {
  const last = groups[groups.length - 1];
  return last ? EDGE.top + (last.row + 1) * (CHIP.height + CHIP.gap) : 0;
}
