// Shows which time the page represents: the present, a time in the past, or the last state before the updates stopped.
//
// The page is stale whenever its data is not of the time that the user has chosen. It then loses its colours, and a
// banner that cannot be scrolled away gives the reason.

import { byId, element, refill } from "./dom.mjs";
import { clock, sentence, timeOfDay } from "./format.mjs";

const ROOM = 8; // pixels between a focused element and a bar that covers the page

// `staleReason` is empty while updates arrive, and null before the first. `liveMs` is the time of the latest update,
// `pastMs` the chosen time or null, and `past` the map that was loaded for the past. `pastError` is why it was not.
export function showFreshness({ staleReason, liveMs, pastMs, past, pastError, historyError, notice }) {
  const isPast = pastMs !== null;
  const warnings = [];
  if (staleReason) warnings.push(staleText(staleReason, isPast ? 0 : liveMs));
  if (isPast && pastError) warnings.push(`The state at ${clock(pastMs)} UTC could not be loaded: ${pastError}.`);
  document.body.toggleAttribute("data-stale", warnings.length > 0);
  showText("banner", warnings.join(" "));
  showText("notice", notice);

  const state = staleReason ? "stale" : isPast ? "past" : staleReason === null ? "connecting" : "live";
  byId("feed").dataset.state = state;
  showText("feed", state);
  byId("live").textContent = staleReason && !isPast ? "Stale" : "Live";
  byId("live").setAttribute("aria-pressed", String(state === "live"));
  if (isPast) showText("when", pastText(pastMs, past, pastError));
  else if (staleReason) showText("when", liveMs ? `as of ${timeOfDay(liveMs)} UTC` : "no data");
  else showText("when", historyError || "now");
}

// Let the browser scroll a focused element clear of the banner and the footer, which stay in view on a phone.
export function keepFocusVisible() {
  const [banner, footer] = [byId("banner"), document.querySelector("footer")];
  const observer = new ResizeObserver(() => {
    // In the past, the time is shown above the footer.
    const bottom = footer.offsetHeight + byId("when").offsetHeight;
    document.documentElement.style.scrollPaddingBlock = `${banner.offsetHeight + ROOM}px ${bottom + ROOM}px`;
  });
  for (const bar of [banner, footer, byId("when")]) observer.observe(bar);
}

function staleText(reason, liveMs) {
  return `${sentence(reason)} ${liveMs ? `This is the state at ${clock(liveMs)} UTC. ` : ""}The page reconnects by itself.`;
}

function pastText(pastMs, past, error) {
  const notes = [`${clock(pastMs)} UTC`];
  if (past?.at_ms !== pastMs) notes.push(error ? "(not loaded)" : "(loading)");
  else if (past.is_stepped) notes.push("(the clock was set back later)");
  if (past?.at_ms === pastMs && past.gap) notes.push(`(${past.gap})`);
  return notes.join(" ");
}

// These are live regions, which a screen reader announces whenever their content is replaced.
function showText(id, text) {
  refill(byId(id), text && element("span", {}, text));
}
