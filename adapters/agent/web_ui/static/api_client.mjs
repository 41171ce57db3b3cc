// The client of the agent's HTTP API: past topology maps, and the routes of a large network.

const REQUEST_TIMEOUT_MS = 120000; // as long as the agent waits for a large response to be read

let pending = new AbortController();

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
        if (this.wanted === null) this.failed(error.message);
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

  // `atMs` is null for the present. The routes are fetched again whenever `revision` changes.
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

// Abort all pending requests. On a stalled connection, they would delay the next ones until their timeout.
export function abortRequests() {
  pending.abort();
  pending = new AbortController();
}

// The agent has responded with an error, whose message is its explanation.
class Refusal extends Error {}

export async function json(path) {
  const signal = AbortSignal.any([pending.signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]);
  try {
    const response = await fetch(path, { cache: "no-store", signal });
    if (!response.ok) throw new Refusal((await response.text()).trim());
    return await response.json();
  } catch (error) {
    throw error instanceof Refusal ? error : new Error("the agent is not responding", { cause: error });
  }
}
