// The viewport: pans and zooms the map with the mouse, touch and keys.

const SCALE_MIN = 0.01;
const SCALE_MAX = 5;
const FIT_MAX = 1.9; // scale at which few hosts are shown
const MARGIN = 20;
const CLICK_SLOP = 5;
const NOWHERE = [-1e9, -1e9];

export class View {
  constructor(canvas, changed, clicked, hovered) {
    this.canvas = canvas;
    this.changed = changed;
    this.scale = 1;
    this.x = 0;
    this.y = 0;
    this.width = 1;
    this.height = 1;
    this.top = 0; // height of what covers the upper edge
    this.isFitted = true; // follows the layout until the user pans or zooms
    const fingers = new Map();
    let moved = 0;
    const place = (event) => [event.offsetX, event.offsetY];
    canvas.addEventListener("pointerdown", (event) => {
      canvas.setPointerCapture(event.pointerId);
      fingers.set(event.pointerId, place(event));
      moved = fingers.size > 1 ? Infinity : 0;
    });
    canvas.addEventListener("pointermove", (event) => {
      const before = fingers.get(event.pointerId);
      const now = place(event);
      if (!before) {
        hovered(...now, event.pointerType);
        return;
      }
      const other = [...fingers].find(([id]) => id !== event.pointerId);
      moved += Math.hypot(now[0] - before[0], now[1] - before[1]);
      if (moved <= CLICK_SLOP) return;
      hovered(...NOWHERE, event.pointerType);
      fingers.set(event.pointerId, now);
      this.isFitted = false;
      if (other) this.pinch(before, now, other[1]);
      else this.pan(now[0] - before[0], now[1] - before[1]);
    });
    const up = (event) => {
      if (!fingers.delete(event.pointerId)) return;
      if (event.type === "pointerup" && moved <= CLICK_SLOP) clicked(...place(event), event.pointerType);
    };
    canvas.addEventListener("pointerup", up);
    canvas.addEventListener("pointercancel", up);
    canvas.addEventListener("pointerleave", (event) => hovered(...NOWHERE, event.pointerType));
    canvas.addEventListener(
      "wheel",
      (event) => {
        event.preventDefault();
        const turned = event.deltaMode === 1 ? event.deltaY * 16 : event.deltaY;
        this.zoom(Math.exp(-turned * (event.ctrlKey ? 0.01 : 0.0015)), ...place(event));
      },
      { passive: false },
    );
  }

  pan(dx, dy) {
    this.x += dx;
    this.y += dy;
    this.isFitted = false;
    this.changed();
  }

  pinch(before, now, other) {
    const span = (point) => Math.hypot(point[0] - other[0], point[1] - other[1]) || 1;
    const middle = (point) => [(point[0] + other[0]) / 2, (point[1] + other[1]) / 2];
    const [was, is] = [middle(before), middle(now)];
    this.pan(is[0] - was[0], is[1] - was[1]);
    this.zoom(span(now) / span(before), ...is);
  }

  zoom(factor, x = this.width / 2, y = this.height / 2) {
    const scale = Math.min(SCALE_MAX, Math.max(SCALE_MIN, this.scale * factor));
    this.x = x - ((x - this.x) * scale) / this.scale;
    this.y = y - ((y - this.y) * scale) / this.scale;
    this.scale = scale;
    this.isFitted = false;
    this.changed();
  }

  // Width and height in which everything is shown.
  room() {
    const margin = Math.min(MARGIN, this.width / 25);
    return [this.width - 2 * margin, Math.max(100, this.height - this.top - 2 * margin)];
  }

  // Show a box of the plane.
  fit(box) {
    const width = Math.max(1, box.right - box.left);
    const height = Math.max(1, box.bottom - box.top);
    const [roomX, roomY] = this.room();
    const room = Math.min(roomX / width, roomY / height);
    this.scale = Math.min(FIT_MAX, Math.max(SCALE_MIN, room));
    this.x = this.width / 2 - (this.scale * (box.left + box.right)) / 2;
    this.y = (this.height + this.top) / 2 - (this.scale * (box.top + box.bottom)) / 2;
    this.isFitted = true;
    this.changed();
  }

  // Move a point of the plane into the middle.
  centre(x, y) {
    const [left, top] = this.out(x, y);
    this.pan(this.width / 2 - left, (this.height + this.top) / 2 - top);
  }

  // Move a point of the plane into sight, if it is not.
  show(x, y) {
    const [left, top] = this.out(x, y);
    const margin = 60;
    const dx = left < margin ? margin - left : left > this.width - margin ? this.width - margin - left : 0;
    const dy = top < this.top + margin ? this.top + margin - top : top > this.height - margin ? this.height - margin - top : 0;
    if (dx || dy) this.pan(dx, dy);
  }

  out(x, y) {
    return [x * this.scale + this.x, y * this.scale + this.y];
  }

  into(left, top) {
    return [(left - this.x) / this.scale, (top - this.y) / this.scale];
  }
}
