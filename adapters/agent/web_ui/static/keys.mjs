// Keyboard navigation of the map: between hosts, into a host's containers, and back out.

const DIRECTIONS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

export function listen(graph, model, state, choose) {
  graph.canvas.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const done = act(event.key, graph, model, state, choose);
    if (done) event.preventDefault();
  });
}

function act(key, graph, model, state, choose) {
  const selected = state.selected;
  if (key in DIRECTIONS) {
    if (selected && selected.section === "containers") choose(sibling(graph, selected, DIRECTIONS[key]));
    else choose(nearest(graph, model, selected, DIRECTIONS[key]));
  } else if (key === "Enter" || key === " ") {
    if (!selected) choose({ section: "peers", key: model.host.peer });
    else if (selected.section === "peers") {
      const [first] = graph.layout.hosts.get(selected.key)?.keys || [];
      if (first) choose({ section: "containers", key: first });
    }
  } else if (key === "Escape") {
    const item = selected && selected.section === "containers" && model.section("containers").get(selected.key);
    choose(item ? { section: "peers", key: item.peer } : null);
  } else if (key === "+" || key === "=") graph.zoom(1.3);
  else if (key === "-") graph.zoom(1 / 1.3);
  else if (key === "0") graph.fit();
  else return false;
  return true;
}

// The container beside another one on the same card; after the last comes the first.
function sibling(graph, selected, [dx, dy]) {
  const cell = graph.layout.containers.get(selected.key);
  if (!cell) return null;
  const { card, index } = cell;
  const next = index + dy + dx * card.rows;
  const isInside = next >= 0 && next < card.keys.length;
  return { section: "containers", key: card.keys[isInside ? next : dx ? index : (next + card.keys.length) % card.keys.length] };
}

// The nearest host or chip in a direction; the perpendicular distance counts double.
function nearest(graph, model, selected, [dx, dy]) {
  const places = placesOf(graph);
  const from = selected && places.find(({ thing }) => thing.section === selected.section && thing.key === selected.key);
  if (!from) return { section: "peers", key: model.host.peer };
  let best = selected;
  let least = Infinity;
  for (const { thing, x, y } of places) {
    // Hosts and the chips above them are rows of their own.
    if (dx && (thing.section === "peers") !== (selected.section === "peers")) continue;
    const ahead = (x - from.x) * dx + (y - from.y) * dy;
    const aside = Math.abs((x - from.x) * dy) + Math.abs((y - from.y) * dx);
    if (ahead > 1 && ahead + 2 * aside < least) [least, best] = [ahead + 2 * aside, thing];
  }
  return best;
}

// The screen centres of all hosts and chips, except chips that open a list.
function placesOf(graph) {
  const hosts = [...graph.layout.hosts.values()].map((card) => {
    const [x, y] = graph.view.out(card.x + card.width / 2, card.y + card.height / 2);
    return { thing: { section: "peers", key: card.key }, x, y };
  });
  const chips = graph.shelf.flatMap((row) => row.chips).filter(({ item }) => item);
  return [...hosts, ...chips.map(({ thing, x, y, width, height }) => ({ thing, x: x + width / 2, y: y + height / 2 }))];
}
