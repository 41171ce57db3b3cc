// An SVG backend that implements the canvas methods that `paint.mjs` uses. Names become text nodes, never markup.

const NAMESPACE = "http://www.w3.org/2000/svg";

// The text of a file. `draw` gets the canvas to draw on.
export function svgOf({ width, height, title, ground }, draw) {
  const root = made("svg", { viewBox: `0 0 ${width} ${height}`, width, height });
  const name = made("title", {});
  name.textContent = title;
  root.append(name, made("rect", { width, height, fill: ground }));
  draw(new SvgContext(root));
  return new XMLSerializer().serializeToString(root);
}

function made(tag, attributes) {
  const element = document.createElementNS(NAMESPACE, tag);
  for (const [name, value] of Object.entries(attributes)) if (value !== null) element.setAttribute(name, value);
  return element;
}

function short(number) {
  return Math.round(number * 10) / 10;
}

class SvgContext {
  constructor(root) {
    this.root = root;
    this.globalAlpha = 1;
    this.lineWidth = 1;
    this.dashes = [];
    this.path = [];
  }

  setLineDash(dashes) {
    this.dashes = dashes;
  }

  beginPath() {
    this.path = [];
  }

  moveTo(x, y) {
    this.path.push(`M${short(x)} ${short(y)}`);
  }

  lineTo(x, y) {
    this.path.push(`${this.path.length ? "L" : "M"}${short(x)} ${short(y)}`);
  }

  // An arc of at most half a circle, clockwise.
  arc(x, y, radius, from, to) {
    this.lineTo(x + radius * Math.cos(from), y + radius * Math.sin(from));
    this.path.push(`A${radius} ${radius} 0 0 1 ${short(x + radius * Math.cos(to))} ${short(y + radius * Math.sin(to))}`);
  }

  // One radius for all corners, or four from the upper left on, clockwise.
  roundRect(x, y, width, height, radius) {
    const limit = Math.min(width, height) / 2;
    const [a, b, c, d] = (Array.isArray(radius) ? radius : [radius, radius, radius, radius]).map((one) => Math.min(one, limit));
    this.moveTo(x + a, y);
    this.lineTo(x + width - b, y);
    this.corner(b, x + width, y + b);
    this.lineTo(x + width, y + height - c);
    this.corner(c, x + width - c, y + height);
    this.lineTo(x + d, y + height);
    this.corner(d, x, y + height - d);
    this.lineTo(x, y + a);
    this.corner(a, x + a, y);
    this.path.push("Z");
  }

  corner(radius, x, y) {
    this.path.push(`A${short(radius)} ${short(radius)} 0 0 1 ${short(x)} ${short(y)}`);
  }

  fill() {
    this.add("path", { d: this.path.join(""), fill: this.fillStyle });
  }

  stroke() {
    this.add("path", { d: this.path.join(""), ...this.line() });
  }

  fillRect(x, y, width, height) {
    this.add("rect", { x: short(x), y: short(y), width: short(width), height: short(height), fill: this.fillStyle });
  }

  strokeRect(x, y, width, height) {
    this.add("rect", { x: short(x), y: short(y), width: short(width), height: short(height), ...this.line() });
  }

  fillText(text, x, y) {
    if (!text) return;
    const [, weight, size, family] = /^(\d+ )?(\d+)px (.*)$/.exec(this.font);
    const anchor = this.textAlign === "right" ? "end" : null;
    const attributes = { x: short(x), y: short(y), fill: this.fillStyle, "font-size": size, "font-weight": weight && weight.trim(), "font-family": family };
    this.add("text", { ...attributes, "text-anchor": anchor, "dominant-baseline": "central" }).textContent = text;
  }

  line() {
    return { fill: "none", stroke: this.strokeStyle, "stroke-width": this.lineWidth, "stroke-dasharray": this.dashes.length ? this.dashes.join(" ") : null };
  }

  add(tag, attributes) {
    const element = made(tag, { ...attributes, opacity: this.globalAlpha < 1 ? short(this.globalAlpha * 10) / 10 : null });
    this.root.append(element);
    return element;
  }
}
