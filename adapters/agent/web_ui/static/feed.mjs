// Receives the agent's live events over a WebSocket, notices when they stop, and reconnects.
//
// A frozen agent or a stalled tunnel closes no connection, so only the absence of heartbeats reveals it. A silent
// connection is kept for a while, because an agent that resumes continues it without losing an event.

import { abortRequests } from "./api_client.mjs";

const PATH = "/picture/live";
const SILENCE_MS = 3500; // the agent sends a heartbeat every second
const RECONNECT_AFTER_MS = 10000; // of silence
const SNAPSHOT_TIMEOUT_MS = 45000; // the first message has the whole map, which the agent sends for up to 30 s
const RETRY_MS = 1000;

const SILENT = "the agent is not responding";
const OVERDUE = "the agent responds, but has stopped updating the map; run 'weave doctor'";
const NO_WEBSOCKET = "the agent responds, but its WebSocket does not open; a reverse proxy must forward WebSockets";

// Passes each event to the callback of its name: `picture`, `change`, `rates`, `quality` or `heartbeat`. Calls `stale`
// with the reason when the data stops being current, and with an empty string when it is current again.
export class Feed {
  constructor(callbacks) {
    this.callbacks = callbacks;
    this.seq = -1;
    this.socket = null;
    this.reason = null;
    this.silenceTimer = setTimeout(() => this.report(SILENT), SILENCE_MS);
    this.open();
  }

  open({ isAgentUp = false } = {}) {
    const socket = new WebSocket(location.origin.replace(/^http/, "ws") + PATH);
    let closeReason = isAgentUp ? NO_WEBSOCKET : SILENT;
    this.socket = socket;
    this.expectWithin(RECONNECT_AFTER_MS);
    socket.onopen = () => {
      closeReason = SILENT;
      this.expectWithin(SNAPSHOT_TIMEOUT_MS);
    };
    socket.onmessage = ({ data }) => this.receive(JSON.parse(data));
    socket.onclose = ({ reason }) => this.reconnect(reason || closeReason);
  }

  receive({ event, data }) {
    if (event === "change" && data.seq !== this.seq + 1) {
      this.reconnect("an update was lost");
      return;
    }
    this.seq = data.seq ?? this.seq;
    this.callbacks[event](data);
    if (event === "heartbeat") this.report(data.is_overdue ? OVERDUE : "");
    clearTimeout(this.silenceTimer);
    this.silenceTimer = setTimeout(() => this.report(SILENT), SILENCE_MS);
    this.expectWithin(RECONNECT_AFTER_MS);
  }

  expectWithin(timeoutMs) {
    clearTimeout(this.reconnectTimer);
    this.reconnectTimer = setTimeout(() => {
      abortRequests();
      this.reconnect(SILENT);
    }, timeoutMs);
  }

  reconnect(reason) {
    clearTimeout(this.silenceTimer);
    clearTimeout(this.reconnectTimer);
    Object.assign(this.socket, { onopen: null, onmessage: null, onclose: null }).close();
    this.report(reason);
    setTimeout(() => this.probe(), RETRY_MS);
  }

  // Browsers delay a WebSocket after each one that has failed, so a plain request waits for the agent's return.
  async probe() {
    const request = { method: "HEAD", cache: "no-store", signal: AbortSignal.timeout(RECONNECT_AFTER_MS) };
    const isAgentUp = await fetch(PATH, request).then(({ ok }) => ok, () => false);
    if (isAgentUp) this.open({ isAgentUp });
    else this.reconnect(SILENT);
  }

  report(reason) {
    if (reason === this.reason) return;
    this.reason = reason;
    this.callbacks.stale(reason);
  }
}
