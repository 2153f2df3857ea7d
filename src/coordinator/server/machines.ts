import type { Machine, Peer } from './peer.ts';

/** The last known hardware of each island. */
export class Machines {
  readonly #gone: Map<string, Machine>;
  readonly #isIsland: (name: string) => boolean;

  /** @param isIsland whether the run knows this name; unknown names are not stored, since any client can invent them */
  constructor(earlier: ReadonlyMap<string, Machine> | undefined, isIsland: (name: string) => boolean) {
    this.#gone = new Map(earlier);
    this.#isIsland = isIsland;
  }

  /** Saves a peer's hardware before its connection is dropped. */
  keep({ name, machine }: Peer): void {
    if (name !== undefined && machine !== undefined && this.#isIsland(name)) this.#gone.set(name, machine);
  }

  with(peers: Iterable<Peer>): ReadonlyMap<string, Machine> {
    const all = new Machines(this.#gone, this.#isIsland);
    for (const peer of peers) all.keep(peer);
    return all.#gone;
  }
}
