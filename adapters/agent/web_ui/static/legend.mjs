// The legend of the topology map. It is collapsed in a narrow window.

import { swatch } from "./details.mjs";
import { element, refill } from "./dom.mjs";
import { TRANSPORTS } from "./format.mjs";

const SIGNS = [
  ["swatch way", "route", "to the selected item"],
  ["swatch relayed", "relayed", "two hosts without a link between them"],
  ["box me", "this host", "serves this web UI"],
  ["box lost", "unreachable", "there is no route to this host"],
  ["cell", "container", "coloured by project or namespace"],
  ["cell down", "failing", "or missing; select it to see why"],
];

export function showLegend(parent) {
  const signs = SIGNS.map(([kind, title, about]) => [element("span", { class: kind, "aria-hidden": "true" }), title, about]);
  // A wide window has these in the line above.
  const transports = Object.entries(TRANSPORTS).map(([name, { title, about }]) => [swatch(name), title, about, "transport"]);
  refill(
    parent.querySelector("ul"),
    [...transports, ...signs].map(([sign, title, about, kind]) =>
      element("li", { title: about, class: kind }, sign, element("b", {}, title), element("span", { class: "about" }, about)),
    ),
  );
  const narrow = matchMedia("(max-width: 900px)");
  const fold = () => {
    parent.open = !narrow.matches;
  };
  narrow.addEventListener("change", fold);
  fold();
}
