// The client of the agent's API: the live event stream, and past topology maps.

const AGAIN_MS = 3000;

// Dispatches server-sent events to the callbacks `whole`, `change`, `rates`, `quality` and `state`.
export class Feed {
  constructor(callbacks) {
    this.callbacks = callbacks;
    this.seq = -1;
    this.source = null;
    this.open();
  }

  open() {
    const source = new EventSource("/picture/live");
    this.source = source;
    source.addEventListener("picture", (event) => {
      const told = JSON.parse(event.data);
      this.seq = told.seq;
      this.callbacks.state("live", "live");
      this.callbacks.whole(told);
    });
    source.addEventListener("change", (event) => {
      const told = JSON.parse(event.data);
      // After a missed event the state is unknown, so reconnect for a full snapshot.
      if (told.seq !== this.seq + 1) return this.again(0);
      this.seq = told.seq;
      this.callbacks.change(told);
      return undefined;
    });
    source.addEventListener("rates", (event) => this.callbacks.rates(JSON.parse(event.data)));
    source.addEventListener("quality", (event) => this.callbacks.quality(JSON.parse(event.data)));
    source.addEventListener("error", () => {
      this.callbacks.state("lost", "the agent is not responding");
      // The browser reconnects by itself, unless the agent has rejected the request.
      if (source.readyState === EventSource.CLOSED) this.again(AGAIN_MS);
    });
  }

  again(afterMs) {
    this.source.close();
    setTimeout(() => this.open(), afterMs);
  }
}

// Fetches past topology maps, one at a time. While a request is pending, only the latest further one is kept.
export class Archive {
  constructor(told, failed) {
    this.told = told;
    this.failed = failed;
    this.wanted = null;
    this.isBusy = false;
  }

  // Fetch the map at a time, with the changes since an earlier one.
  async request(atMs, sinceMs) {
    this.wanted = { at_ms: Math.floor(atMs), since_ms: Math.floor(sinceMs) };
    if (this.isBusy) return;
    this.isBusy = true;
    while (this.wanted !== null) {
      const asked = this.wanted;
      this.wanted = null;
      try {
        const found = await json(`/picture/then?${new URLSearchParams(asked)}`);
        if (this.wanted === null) this.told(found);
      } catch (error) {
        this.failed(error.message);
      }
    }
    this.isBusy = false;
  }
}

// Fetches the routes of one host, one request at a time. The map of a large network omits them.
export class RouteLookup {
  constructor(told) {
    this.told = told;
    this.wanted = null;
    this.isBusy = false;
  }

  // `atMs` is null for the present, whose routes are fetched again whenever `revision` changes.
  async request(host, atMs, revision) {
    const query = String(new URLSearchParams({ host, ...(atMs === null ? {} : { at_ms: Math.floor(atMs) }) }));
    if (this.wanted?.query === query && this.wanted.revision === revision) return;
    this.wanted = { query, revision };
    if (this.isBusy) return;
    this.isBusy = true;
    for (let asked = null; asked !== this.wanted; ) {
      asked = this.wanted;
      const answer = await json(`/picture/routes?${asked.query}`).then((routes) => ({ routes }), (error) => ({ routes: {}, error: error.message }));
      if (asked.query === this.wanted.query) this.told(answer);
    }
    this.isBusy = false;
  }
}

export async function json(path) {
  const response = await fetch(path, { cache: "no-store" });
  if (!response.ok) throw new Error((await response.text()).trim());
  return response.json();
}
