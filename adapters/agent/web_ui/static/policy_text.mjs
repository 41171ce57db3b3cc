// Words the connections of a policy's containers, for the details panel and the list. The agent has evaluated them;
// `core/views/topology_map/policy_fields.py` describes the fields. In place of a list, it may send a text.

const EVERY_ADDRESS = { "0.0.0.0/0": "any external IPv4 address", "::/0": "any external IPv6 address" };

export const isListed = (field) => Array.isArray(field);

// The containers that a policy selects, as `peer\tcontainer`.
export const selectedBy = (policy) => (isListed(policy.selects) ? policy.selects : []);

// The text and the tone of a policy's badge.
export function stateOf(policy) {
  if (policy.problem) return ["stricter than written", "bad"];
  if (policy.uncovered.length) return ["does not cover all interfaces", "warn"];
  if (!isListed(policy.selects)) return ["applied", "neutral"];
  return policy.selects.length ? ["enforced", "good"] : ["selects no container", "warn"];
}

// The containers that the entries of one direction name, as `peer\tcontainer`.
export const peersIn = (entries) => (isListed(entries) ? entries.flatMap((entry) => entry.containers) : []);

// The peers of an entry that are not named containers.
export function otherPeers(entry, model) {
  const hosts = model.hostsIn(entry.containers).map((peer) => `host ${model.label(peer)}`);
  const addresses = entry.addresses.map((range) => EVERY_ADDRESS[range] || `external ${range}`);
  return [...(entry.has_all_neighbours ? ["all containers on a shared network"] : []), ...hosts, ...addresses];
}

// The ports of an entry, and the selected containers to which it is limited. `namesOf` words a list of containers.
export function scopeOf(entry, namesOf) {
  return `on ${entry.ports}${entry.only_for.length ? `, only for ${namesOf(entry.only_for)}` : ""}`;
}

// One direction as a line of text, with at most `shown` entries, and as many addresses in each.
export function accessText(entries, model, namesOf, shown) {
  if (!isListed(entries)) return entries;
  const first = (items, separator) => items.slice(0, shown).join(separator) + (items.length > shown ? ` and ${items.length - shown} more` : "");
  const textOf = (entry) => {
    const peers = [model.containersIn(entry.containers).length && namesOf(entry.containers), first(otherPeers(entry, model), ", ")];
    return `${peers.filter(Boolean).join(", ")} ${scopeOf(entry, namesOf)}`;
  };
  return first(entries.map(textOf), "; ") || "none";
}
