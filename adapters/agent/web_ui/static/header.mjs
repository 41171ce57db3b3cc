// The page's header: the host's name, the health badge, and the numbers of hosts, containers and links.

import { badge, swatch } from "./details.mjs";
import { byId, element, refill } from "./dom.mjs";
import { TRANSPORTS, encryptionOf, headline, projectsHeadline, transportOf } from "./format.mjs";
import { pairCounts } from "./route_text.mjs";

export function showHeader(model, choose) {
  const label = model.host.nickname || model.host.peer || "";
  byId("host").textContent = label;
  refill(byId("counts"), counts(model));
  refill(byId("health"), healthBadge(model, choose));
}

function counts(model) {
  const peers = [...model.section("peers").values()];
  const links = [...model.section("links").values()];
  const established = links.filter((link) => link.state === "established");
  const lost = peers.filter((peer) => !peer.is_reachable && !peer.is_me && !peer.is_revoked).length;
  const containers = model.countOf(model.section("containers").keys());
  return [
    element("li", {}, element("b", {}, String(peers.length)), peers.length === 1 ? " host" : " hosts"),
    model.host.is_locked ? element("li", { title: "New hosts need an invitation" }, "locked") : null,
    lost ? element("li", { class: "bad" }, element("b", {}, String(lost)), " unreachable") : null,
    element("li", {}, element("b", {}, String(containers)), containers === 1 ? " container" : " containers"),
    ...pairCounts(model.pairs).map(([number, words]) => element("li", {}, element("b", {}, number), words)),
    ...Object.entries(TRANSPORTS).map(([name, { title, about }]) => {
      const number = links.filter((link) => transportOf(link) === name).length;
      return number ? element("li", { title: about }, swatch(name), " ", element("b", {}, String(number)), ` ${title}`) : null;
    }),
    ...["encrypted", "unencrypted"].map((word) => {
      const number = established.filter((link) => encryptionOf(link) === word).length;
      return number ? element("li", { title: `Links that are ${word}` }, element("b", {}, number === established.length ? "all" : String(number)), ` ${word}`) : null;
    }),
  ];
}

function healthBadge(model, choose) {
  if (model.isStale) return badge("status unknown", "neutral");
  const worst = worstOf(model);
  // The history has no local alarms, and does not record when the agent was down.
  if (!worst && model.isPast) return badge("no problem recorded", "neutral");
  if (!worst) return model.host.in_sync ? badge("healthy", "good") : badge("catching up", "neutral");
  const properties = { type: "button", class: `badge ${worst.level}`, title: "Show the details", data: { key: "health" }, onclick: () => choose(worst.thing) };
  return element("button", properties, element("span", {}, worst.text), worst.others ? element("b", {}, `+${worst.others}`) : null);
}

// What the badge shows and selects: the projects that have failed, or else the worst problem, or else the projects
// that were stopped; null if all is well. Stopping a project is no failure, so it must not hide a problem.
function worstOf(model) {
  const { problems, stoppedProjects: stopped } = model;
  const down = [...model.section("outages").keys()].sort();
  // The overview lists several.
  const thingOf = (projects) => (projects.length === 1 ? { section: "namespaces", key: projects[0] } : null);
  if (down.length) {
    const unrelated = problems.filter(([, { projects }]) => !projects.some((name) => down.includes(name)));
    return { level: "error", text: projectsHeadline(down, "down"), thing: thingOf(down), others: unrelated.length + stopped.length };
  }
  if (problems.length) {
    const [[key, problem]] = problems;
    return { level: problem.level, text: headline(problem), thing: { section: "problems", key }, others: problems.length - 1 + stopped.length };
  }
  return stopped.length ? { level: "neutral", text: projectsHeadline(stopped, "stopped"), thing: thingOf(stopped), others: 0 } : null;
}
