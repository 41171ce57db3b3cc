// Display names and formatting. Nothing here uses the DOM.

// The label and line style of each transport. Healthy links are solid. Colours are variables of style.css.
export const TRANSPORTS = {
  fastdp: { title: "fastdp", about: "kernel (VXLAN)", colour: "--fastdp", dashes: [] },
  sleeve: { title: "sleeve", about: "userspace (UDP)", colour: "--sleeve", dashes: [] },
  stream: { title: "stream", about: "userspace (TCP)", colour: "--warn", dashes: [11, 4, 2, 4], tone: "warn" },
  none: { title: "down", about: "no traffic passes", colour: "--lost", dashes: [2, 5], tone: "bad" },
};

export function transportOf(link) {
  if (link.state !== "established") return "none";
  return link.transport in TRANSPORTS ? link.transport : "none";
}

export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h ${Math.floor((seconds % 3600) / 60)} min`;
  return `${Math.floor(seconds / 86400)} days`;
}

// Times are in UTC, like all times that weave prints.
export function clock(ms) {
  const moment = new Date(Number(ms));
  return Number.isFinite(moment.getTime()) ? moment.toISOString().slice(0, 19).replace("T", " ") : String(ms);
}

export function timeOfDay(ms) {
  return clock(ms).slice(-8);
}

// An age is shown only while the map is current, because a reader counts it from the present.
export function since(ms, { atMs: now, isCurrent }) {
  const moment = Number(ms);
  if (!Number.isFinite(moment) || moment <= 0) return "unknown";
  return `${clock(moment)} UTC${isCurrent && now >= moment ? `, ${duration(now - moment)} ago` : ""}`;
}

export function bytesPerSecond(count) {
  let value = count;
  for (const unit of ["B/s", "kB/s", "MB/s"]) {
    if (value < 1000) return `${value < 10 && unit !== "B/s" ? value.toFixed(1) : Math.round(value)} ${unit}`;
    value /= 1000;
  }
  return `${value.toFixed(1)} GB/s`;
}

// Empty unless the network is locked.
export function admittedBy(peer) {
  return peer.admitted_by === "" ? "password" : (peer.admitted_by ?? "");
}

export function count(number, one, many) {
  return `${number} ${number === 1 ? one : many}`;
}

// A share that is not empty. That of a small IPv6 range is 0 as a floating-point number.
export function percent(fraction) {
  const value = fraction * 100;
  if (value < 0.1) return "<0.1%";
  return `${value < 10 ? value.toFixed(1) : Math.round(value)}%`;
}

// A container's display name, or its address if it has none. A hash is never used, because users would not recognise
// it.
export function called(item) {
  return item.name || (item.addresses[0] || "").split("/")[0] || "container";
}

// The display name without the suffix that Kubernetes and Swarm add to replicas.
export function plain(item) {
  return called(item).replace(MADE_UP, "$1");
}

// The short display name, also without the Compose project, which the namespace's colour already shows.
export function brief(item) {
  const name = plain(item);
  const project = item.namespace || "";
  const isNamedAfter = project && name.startsWith(project) && /^[-_.]./.test(name.slice(project.length));
  return isNamedAfter ? name.slice(project.length + 1) : name;
}

// `web-5d78c9869d-x2x9k`, `web-x2x9k` and `web.1.` with 25 signs. Kubernetes uses no vowels.
const MADE_UP = /^(.{3,}?)(?:(?:-[bcdfghjklmnpqrstvwxz2456789]{6,10})?-[bcdfghjklmnpqrstvwxz2456789]{5}|\.[0-9a-z]{25})$/;

export function isReady(container) {
  return container.state === "ready";
}

const TONES = { ready: "good", completed: "good", unhealthy: "bad", paused: "bad", restarting: "bad", unreachable: "bad", missing: "bad" };

// A tone is the class in style.css that marks a state as healthy or as a problem.
export function containerTone(container) {
  // A container without an interface is on the map only because it fails.
  return container.is_detached ? "bad" : TONES[container.state] || "neutral";
}

export function serviceTone(service) {
  if (service.is_stopped) return "neutral";
  if (service.failure) return "bad";
  const isWhole = service.is_completed || service.ready === service.replicas.length;
  return isWhole && !service.replicas.some((replica) => replica.is_misplaced) ? "good" : "warn";
}

export function readiness(service) {
  const count = service.is_completed ? "completed" : `${service.ready}/${service.replicas.length} ready`;
  const missing = service.replicas.filter((replica) => replica.state === "missing").length;
  const misplaced = service.replicas.filter((replica) => replica.is_misplaced).length;
  return [count, missing && `${missing} missing`, misplaced && `${misplaced} misplaced`].filter(Boolean).join(", ");
}

// Empty if it is unknown.
export function encryptionOf(link) {
  return link.encrypted === null ? "" : link.encrypted ? "encrypted" : "unencrypted";
}

// The agent records when it lost the route to a host, which takes up to two minutes after the last contact.
export function lastContact(peer, model) {
  if (peer.is_me) return "";
  // The agent may have been down at a past time, which the history does not record.
  if (peer.is_reachable && model.isPast) return "not recorded";
  if (peer.is_reachable) return model.isCurrent ? "now" : `${clock(model.atMs)} UTC`;
  if (peer.lost_at_ms) return `before ${clock(peer.lost_at_ms)} UTC`;
  return model.isCurrent ? "moments ago" : `before ${clock(model.atMs)} UTC`;
}

// A problem's message up to its explanation, which follows a colon or is in parentheses. It has at least three words.
export function headline(problem) {
  return /^(\S+ \S+ .+?)(?:: | \()/.exec(problem.message)?.[1] ?? problem.message;
}

// The projects that are in one state, as a sentence.
export function projectsHeadline(projects, state) {
  if (projects.length === 1) return `${projects[0]} is ${state}`;
  const named = projects.length <= 3 ? projects : [projects[0], `${projects.length - 1} other projects`];
  return `${named.slice(0, -1).join(", ")} and ${named.at(-1)} are ${state}`;
}

export function sentence(text) {
  return `${text[0].toUpperCase()}${text.slice(1)}.`;
}

// Natural sort order, for names that contain numbers.
export const inOrder = new Intl.Collator("en", { numeric: true }).compare;
