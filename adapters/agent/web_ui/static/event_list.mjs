// The list of events: those that the page has received, or those of a period in the past.

import { byId, element, refill } from "./dom.mjs";
import { clock, timeOfDay } from "./format.mjs";

const EVENTS_MAX = 300;

export class EventList {
  constructor(choose) {
    this.choose = choose;
    this.received = []; // oldest first
  }

  // Add events, except those that are known. After a reconnection, the agent repeats the ones that it still has.
  add(events) {
    const known = new Set(this.received.map(keyOf));
    this.received.push(...events.filter((event) => !known.has(keyOf(event))));
    this.received.sort((one, other) => one.at_ms - other.at_ms);
    this.received.splice(0, this.received.length - EVENTS_MAX);
  }

  // `past` is the agent's response for a past time, or null for the present.
  show(past) {
    const events = past ? past.news : this.received.toReversed();
    byId("events-title").textContent = past ? `Events from ${timeOfDay(past.since_ms)} to ${timeOfDay(past.at_ms)}` : "Events";
    const hint = past ? "No events in this period." : "No events since you opened this page.";
    refill(byId("events"), events.length ? events.map((event) => this.line(event)) : element("li", { class: "hint" }, hint));
  }

  // An event without a section is about the page itself, and selects nothing.
  line(event) {
    const { at_ms: atMs, section, key, text } = event;
    const onclick = () => this.choose({ section: section === "outages" ? "namespaces" : section, key });
    return element(
      "li",
      { class: section },
      element("time", { datetime: new Date(atMs).toISOString(), title: `${clock(atMs)} UTC` }, timeOfDay(atMs)),
      section ? element("button", { type: "button", class: "link", data: { key: keyOf(event) }, onclick }, text) : element("span", { class: "neutral" }, text),
    );
  }
}

function keyOf({ at_ms: atMs, key, text }) {
  return `${atMs} ${key} ${text}`;
}
