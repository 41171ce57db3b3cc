// DOM helpers. Strings always become text nodes, so data from peers is never parsed as HTML.

export function element(tag, properties, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(properties || {})) {
    if (name === "onclick") made.onclick = value;
    else if (name === "data") Object.assign(made.dataset, value);
    else if (value === true) made.setAttribute(name, "");
    else if (value !== false && value !== null && value !== undefined) made.setAttribute(name, value);
  }
  made.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== ""));
  return made;
}

export function byId(id) {
  return document.getElementById(id);
}

// Give an element new content, but change only the nodes that differ. A node that is replaced would lose the user's
// text selection, the keyboard focus, and a click that has begun on it.
export function refill(parent, ...children) {
  patchChildren(parent, children.flat().filter((child) => child));
}

function patchChildren(parent, wanted) {
  const present = [...parent.childNodes];
  const counterparts = counterpartsOf(present, wanted);
  const kept = new Set(counterparts);
  for (const node of present) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  wanted.forEach((node, index) => {
    const old = counterparts[index];
    if (old) patch(old, node);
    // Moving a node resets it too, so the nodes before one that is in use are moved instead.
    if (old && old !== next && isInUse(old)) while (next !== old) next = removeAndAdvance(next);
    if (old && old === next) next = next.nextSibling;
    else parent.insertBefore(old ?? node, next);
  });
}

// For each wanted node, the present one that can become it: one with the same identity, or else a similar one.
function counterpartsOf(present, wanted) {
  const byIdentity = Map.groupBy(present, identityOf);
  const same = wanted.map((node) => byIdentity.get(identityOf(node))?.shift());
  const taken = new Set(same);
  const spare = Map.groupBy(present.filter((node) => !taken.has(node)), kindOf);
  return wanted.map((node, index) => same[index] ?? spare.get(kindOf(node))?.shift());
}

// A control has a `data-key` that names its target, so it never turns into another one while it has the focus.
function kindOf(node) {
  return `${node.nodeName} ${node.dataset?.key ?? ""}`;
}

// A row is identified by its first control, because its figures change.
function identityOf(node) {
  return `${kindOf(node)} ${node.querySelector?.("[data-key]")?.dataset.key ?? node.textContent}`;
}

function patch(old, node) {
  if (old instanceof Text) {
    patchText(old, node.data);
    return;
  }
  for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) === value) continue;
    // The Content Security Policy forbids setting the attribute `style`.
    if (name === "style") old.style.cssText = value;
    else old.setAttribute(name, value);
  }
  old.onclick = node.onclick;
  patchChildren(old, [...node.childNodes]);
}

// A selection in the unchanged start or end of a text survives.
function patchText(node, text) {
  const { data } = node;
  if (data === text) return;
  const shorter = Math.min(data.length, text.length);
  let [start, end] = [0, 0];
  while (start < shorter && data[start] === text[start]) start += 1;
  while (start + end < shorter && data.at(-1 - end) === text.at(-1 - end)) end += 1;
  node.replaceData(start, data.length - start - end, text.slice(start, text.length - end));
}

function isInUse(node) {
  return node.contains(document.activeElement) || node.contains(getSelection().anchorNode);
}

function removeAndAdvance(node) {
  const { nextSibling } = node;
  node.remove();
  return nextSibling;
}

// Throttle a callback to once per animation frame.
export function onFrame(work) {
  let asked = false;
  return () => {
    if (asked) return;
    asked = true;
    requestAnimationFrame(() => {
      asked = false;
      work();
    });
  };
}
