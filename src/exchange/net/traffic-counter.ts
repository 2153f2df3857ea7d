export interface Traffic {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/** Traffic per island, across processes and connections. Unknown names, which anyone can invent, share one total. */
export class TrafficCounter {
  readonly #past: Map<string, Traffic>;
  readonly #open: (island: string) => Traffic | undefined;
  readonly #names: () => Iterable<string>;
  readonly #isIsland: (name: string) => boolean;
  #nameless: Traffic;

  /**
   * @param open the traffic on an island's current connection
   * @param names the names with an open connection, including islands that are still joining
   * @param isIsland whether the run knows this name
   * @param earlier the traffic per island from earlier processes
   * @param others their traffic with relays and unknown names
   */
  constructor(
    open: (island: string) => Traffic | undefined,
    names: () => Iterable<string>,
    isIsland: (name: string) => boolean,
    earlier: ReadonlyMap<string, Traffic> = new Map(),
    others: Traffic = { sentBytes: 0, receivedBytes: 0 },
  ) {
    this.#nameless = others;
    this.#past = new Map(earlier);
    this.#open = open;
    this.#names = names;
    this.#isIsland = isIsland;
  }

  of(island: string): Traffic {
    return sum([this.#past.get(island), this.#open(island)]);
  }

  byIsland(): ReadonlyMap<string, Traffic> {
    const names = [...this.#allNames()].filter(this.#isIsland);
    return new Map(names.map((name) => [name, this.of(name)]));
  }

  /** Bytes exchanged with relays, and with connections that never joined as an island. */
  others(): Traffic {
    const names = [...this.#allNames()].filter((name) => !this.#isIsland(name));
    return sum([this.#nameless, ...names.map((name) => this.of(name))]);
  }

  all(): Traffic {
    return sum([this.others(), ...this.byIsland().values()]);
  }

  /** Saves a connection's traffic before it is dropped. */
  keep(island: string): void {
    if (this.#isIsland(island)) this.#past.set(island, this.of(island));
    else this.#nameless = sum([this.#nameless, this.#open(island)]);
  }

  #allNames(): ReadonlySet<string> {
    return new Set([...this.#past.keys(), ...this.#names()]);
  }
}

function sum(parts: readonly (Traffic | undefined)[]): Traffic {
  let [sentBytes, receivedBytes] = [0, 0];
  for (const part of parts) {
    sentBytes += part?.sentBytes ?? 0;
    receivedBytes += part?.receivedBytes ?? 0;
  }
  return { sentBytes, receivedBytes };
}
