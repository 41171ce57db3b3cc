// Words for how two hosts are connected. The agent computes the routes (core/views/routes.py); nothing here guesses one.

import { count } from "./format.mjs";

export const LOSSY = "keeps losing packets";

export function pairName(model, pair) {
  return `${model.label(pair.one)} – ${model.label(pair.two)}`;
}

// The relays of a pair, in either direction, each once.
export function relaysOfPair(pair) {
  return [...new Set([...pair.relays[pair.one], ...pair.relays[pair.two]])];
}

export function viaText(model, pair) {
  return `via ${relaysOfPair(pair).map((peer) => model.label(peer)).join(", ")}`;
}

// The launch options of a host that affect its routes.
export function optionsOf(peer) {
  return [peer.is_backup_relay && "backup relay", peer.punches_holes && "hole punching"].filter(Boolean);
}

// What is special about a link, in words.
export function notesOf(link) {
  return [link.is_punched && "hole punching", link.is_lossy && LOSSY].filter(Boolean);
}

// The header's phrases, each as a number and the words that follow it.
export function pairCounts({ direct, relayed }) {
  const phrase = (number, how) => [number.toLocaleString("en"), ` ${number === 1 ? "pair" : "pairs"} ${how}`];
  return [direct && phrase(direct, "connected directly"), relayed && phrase(relayed, "relayed")].filter(Boolean);
}

export function relayTitle(model, relays, pairCount) {
  return `${count(pairCount, "pair", "pairs")} relayed via ${relays.map((peer) => model.label(peer)).join(", ")}`;
}
