// The history slider: its position, the histogram of changes, and the return to the live view.

import { byId } from "./dom.mjs";
import { json } from "./api_client.mjs";
import { clock } from "./format.mjs";

const RENEW_MS = 20000;
const HOUR = 3600000;
const STEPS = [1 / 360, 1 / 120, 1 / 60, 1 / 12, 1 / 4, 1 / 2, 1, 2, 3, 6, 12, 24, 48, 168, 720, 8760].map((hours) => hours * HOUR); // between two times
const TIME_WIDTH = 76; // pixels that a time on the axis needs
const AXIS = 13; // height of the times

export class Time {
  // `moved` is called when the user chooses a time, and `renewed` when `error` may have changed.
  constructor(moved, renewed) {
    this.moved = moved;
    this.renewed = renewed;
    this.error = ""; // why there is no history
    this.slider = byId("slider");
    this.canvas = byId("columns");
    this.past = null;
    this.atMs = null; // null is now
    this.sinceMs = null; // the start of the period whose events are listed
    this.slider.addEventListener("input", () => {
      const ms = Number(this.slider.value);
      // The slider's last step may end before its maximum.
      if (ms + Number(this.slider.step) > Number(this.slider.max)) this.live();
      else this.go(ms);
    });
    // Refresh the history when the slider is grabbed, so that it includes the latest changes.
    for (const name of ["pointerdown", "focus"]) this.slider.addEventListener(name, () => this.atMs === null && this.renew());
    byId("time").addEventListener("submit", (event) => event.preventDefault());
    byId("live").addEventListener("click", () => this.live());
    byId("earlier").addEventListener("click", () => this.step(-1));
    byId("later").addEventListener("click", () => this.step(1));
    new ResizeObserver(() => this.paint()).observe(this.canvas);
    setInterval(() => this.renew(), RENEW_MS);
  }

  async renew() {
    try {
      this.past = await json("/picture/past");
      this.error = "";
    } catch (error) {
      this.past = null;
      this.error = error.message;
    }
    this.renewed();
    for (const id of ["slider", "earlier", "later"]) byId(id).disabled = !this.past;
    if (!this.past) return;
    const { begin_ms: begin, end_ms: end } = this.past;
    this.slider.min = String(begin);
    this.slider.max = String(end);
    this.slider.step = String(Math.max(1, Math.round((end - begin) / 2000)));
    this.slider.value = String(this.atMs ?? end);
    this.paint();
  }

  // The period of the events starts at `sinceMs`, or else with the histogram's column.
  go(ms, sinceMs = null) {
    const { begin_ms: begin, end_ms: end, columns } = this.past;
    const width = (end - begin + 1) / columns.length;
    this.atMs = ms;
    this.sinceMs = sinceMs ?? Math.floor(begin + Math.floor(Math.max(0, ms - begin - 1) / width) * width);
    this.slider.value = String(ms);
    this.slider.setAttribute("aria-valuetext", `${clock(ms)} UTC`);
    document.body.dataset.mode = "past";
    this.moved();
  }

  // Go to the time in a URL, or as near as the history allows. Return a notice if that is another time.
  async travel(ms, sinceMs) {
    await this.renew();
    const missing = `The state at ${clock(ms)} UTC is not available`;
    if (!this.past) {
      this.live();
      return `${missing}: ${this.error}. This is the present state.`;
    }
    const { begin_ms: begin, end_ms: end } = this.past;
    const nearest = Math.min(end, Math.max(begin, ms));
    this.go(nearest, sinceMs >= 0 && sinceMs <= nearest ? sinceMs : null);
    if (ms < begin) return `${missing}: this host's history begins at ${clock(begin)} UTC. This is its earliest state.`;
    return ms > end ? `${missing}: this host's history ends at ${clock(end)} UTC. This is its latest state.` : "";
  }

  live() {
    this.atMs = null;
    this.slider.value = this.slider.max;
    this.slider.setAttribute("aria-valuetext", "now");
    delete document.body.dataset.mode;
    this.renew();
    this.moved();
  }

  // Jump to the end of the nearest interval in which something changed.
  async step(direction) {
    if (direction < 0 && this.atMs === null) await this.renew();
    if (!this.past) return;
    const { begin_ms: begin, end_ms: end, columns } = this.past;
    const width = (end - begin + 1) / columns.length;
    const now = this.atMs === null ? columns.length : Math.round((this.atMs - begin) / width) - 1;
    for (let at = now + direction; at >= 0 && at < columns.length; at += direction) {
      if (columns[at]) return this.go(Math.min(end, begin + Math.ceil((at + 1) * width)));
    }
    return direction > 0 ? this.live() : this.go(begin);
  }

  // A logarithmic scale keeps a single change visible next to thousands.
  paint() {
    const { canvas } = this;
    const ratio = window.devicePixelRatio || 1;
    const { clientWidth: width, clientHeight } = canvas;
    canvas.width = width * ratio;
    canvas.height = clientHeight * ratio;
    if (!this.past || !width) return;
    const context = canvas.getContext("2d");
    context.scale(ratio, ratio);
    const style = getComputedStyle(canvas);
    const height = clientHeight - AXIS;
    const { columns, begin_ms: begin, end_ms: end, gaps } = this.past;
    const most = Math.log1p(Math.max(1, ...columns));
    const step = width / columns.length;
    context.fillStyle = style.getPropertyValue("--column");
    columns.forEach((number, index) => {
      const size = number ? Math.max(0.15, Math.log1p(number) / most) * height : 0;
      context.fillRect(index * step, height - size, Math.max(1, step - 1), size);
    });
    const placeOf = (ms) => ((ms - begin) / Math.max(1, end - begin)) * width;
    context.fillStyle = style.getPropertyValue("--lost");
    for (const gap of gaps) context.fillRect(placeOf(gap.at_ms) - 1, 0, 2, height);
    context.font = "11px system-ui, sans-serif";
    context.textAlign = "center";
    context.fillStyle = style.getPropertyValue("--muted");
    for (const { ms, text } of ticksOf(begin, end, width)) {
      const x = placeOf(ms);
      if (x < TIME_WIDTH / 4 || x > width - TIME_WIDTH / 4) continue;
      context.fillRect(x - 0.5, height, 1, 3);
      context.fillText(text, x, clientHeight - 1);
    }
  }
}

// Round times on the axis: `18:00`, and at midnight the day.
function ticksOf(begin, end, width) {
  const step = STEPS.find((one) => ((end - begin) / one) * TIME_WIDTH <= width) || STEPS[STEPS.length - 1];
  const ticks = [];
  for (let ms = Math.ceil(begin / step) * step; ms <= end; ms += step) {
    // `Wed, 23 Dec 2026 18:00:00 GMT`
    const text = new Date(ms).toUTCString();
    ticks.push({ ms, text: ms % (24 * HOUR) ? text.slice(17, step < HOUR / 60 ? 25 : 22) : text.slice(5, 11) });
  }
  return ticks;
}
