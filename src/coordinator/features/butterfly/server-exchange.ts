import { randomInt } from 'node:crypto';
import { chunkCount } from '../../../exchange/outer/chunks.ts';
import { scalesOf } from '../../../exchange/outer/merge.ts';
import type { Gather, Listens, Offer, PeerAddress } from '../../../exchange/protocol/butterfly.ts';
import type { Content, Packed, Transfer } from '../../../exchange/protocol/frame.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Effect, Event } from '../../core/events.ts';
import { allIslands, islandOf } from '../../core/membership/roster.ts';
import type { RunState } from '../../core/state.ts';
import type { ServerOptions } from '../../server/options.ts';
import type { Peer } from '../../server/peer.ts';
import { directIslands, hasUsualLink } from './merge.ts';
import { REPROBE_MS, Reduction, type ReductionPart, Stragglers } from './reduction.ts';
import { AllGather, MAX_HOLDERS } from './server-all-gather.ts';
import { isNearby, probeReachability } from './server-reachability.ts';
import { type ChunkSumReport, type RecomputeRequest, SumChecks } from './sum-checks.ts';

export interface ButterflyContext {
  state(): RunState;
  peer(island: string): Peer | undefined;
  take(event: Event): void;
}

type Options = Pick<ServerOptions, 'settings' | 'aggregation' | 'nowMs' | 'randomInt' | 'checks'>;
type Reducing = Effect & { readonly kind: 'reduce' };

/** An island's peer-to-peer endpoint, the connection that announced it, and when to probe it again if unreachable. */
interface Endpoint {
  readonly peer: Peer;
  readonly listens: Omit<Listens, 'kind'>;
  readonly holder: PeerAddress | undefined;
  readonly againMs: number;
}

interface ActiveReduction {
  readonly reduction: Reduction;
  readonly others: readonly { readonly island: string; readonly scale: number }[];
  /** Islands whose offered update can no longer be fetched. */
  readonly lost: readonly string[];
  /** The reported sum of each chunk, by chunk index. */
  readonly sums: Map<number, ChunkSumReport>;
  isWhole: boolean;
}

const POLL_MS = 250;

/** Assigns the chunks of a butterfly exchange to islands and collects their sums. Updates stay on the islands. */
export class Butterfly {
  readonly #options: Options;
  readonly #context: ButterflyContext;
  readonly #endpoints = new Map<string, Endpoint>();
  /** Updates that islands hold ready for their peers in the current merge, by fragment and island. */
  readonly #offers = new Map<number, Map<string, Offer>>();
  readonly #reductions = new Map<number, ActiveReduction>();
  /** The latest all-gathers, kept for islands that fail to get a piece from a peer. */
  readonly #gatherings = new Map<string, AllGather>();
  readonly #checks: SumChecks;
  readonly #stragglers = new Stragglers();
  /** Round-robin counter that picks which islands serve the model to joining islands. */
  #turn = 0;
  #ticker: NodeJS.Timeout | undefined;

  constructor(options: Options, context: ButterflyContext) {
    this.#options = options;
    this.#checks = new SumChecks(options.randomInt ?? randomInt);
    this.#context = context;
  }

  /** Probes the peer-to-peer port that an island has announced. */
  async listens(peer: Peer, island: string, { port, key }: Omit<Listens, 'kind'>): Promise<void> {
    const before = this.#endpoints.get(island);
    const { settings, nowMs, checks } = this.#options;
    // An island behind a relay exchanges through the relay.
    if (settings.outer.topology !== 'butterfly' || peer.relay !== undefined || before?.peer === peer) return;
    // An island under verification must upload its updates for recomputation, and is not trusted to sum for others.
    if (checks?.isChecked(islandOf(this.#context.state().islands, island)?.invitation ?? null) === true) return;
    await this.#probe(island, { peer, listens: { port, key }, holder: undefined, againMs: nowMs() + REPROBE_MS });
  }

  async #probe(island: string, endpoint: Endpoint): Promise<void> {
    this.#endpoints.set(island, endpoint);
    const reached = await probeReachability(endpoint.peer.address, endpoint.listens);
    if (reached === undefined || this.#context.peer(island) !== endpoint.peer) return;
    this.#endpoints.set(island, { ...endpoint, holder: reached.holder });
    this.#context.take({ kind: 'reachable', island, reach: reached.reach });
  }

  /** Stores an offer. @throws HelioError HELIO-4004 if its chunks or codec differ from the request */
  keep(island: string, offer: Offer, islands: number): void {
    const { aggregation, settings } = this.#options;
    const count = chunkCount(aggregation.fragments[offer.fragment]!.elements, islands);
    if (offer.chunks.length !== count || offer.codec !== settings.outer.upCodec)
      throw invalidOffer(
        `An offer has ${offer.chunks.length} chunks in ${offer.codec} instead of ${count} in ${settings.outer.upCodec}.`,
      );
    const offers = this.#offers.get(offer.fragment) ?? new Map<string, Offer>();
    this.#offers.set(offer.fragment, offers.set(island, offer));
  }

  async reduce({ fragment, version, contributions }: Reducing): Promise<void> {
    const { aggregation, settings } = this.#options;
    const offers = this.#offers.get(fragment);
    this.#offers.delete(fragment);
    await aggregation.dropChunks(fragment);
    const scales = scalesOf(contributions, settings.outer.normBound);
    const parts = contributions.flatMap(({ island, isOffered }, i): readonly ReductionPart[] => {
      const offer = offers?.get(island);
      // An island that has disconnected from the coordinator may still serve its peers.
      const holder = this.#endpoints.get(island)?.holder;
      return isOffered && offer !== undefined && holder !== undefined
        ? [{ island, offer, holder, scale: scales[i]! }]
        : [];
    });
    const others = contributions.flatMap(({ island, isOffered }, i) =>
      isOffered ? [] : [{ island, scale: scales[i]! }],
    );
    if (parts.length === 0) return this.#context.take({ kind: 'reduced', fragment, version, lost: null });
    const { elements } = aggregation.fragments[fragment]!;
    const held = new Set(parts.map(({ island }) => island));
    const lost = contributions.flatMap(({ island, isOffered }) => (isOffered && !held.has(island) ? [island] : []));
    this.#reductions.set(fragment, {
      reduction: new Reduction(version, elements, parts),
      others,
      lost,
      sums: new Map(),
      isWhole: false,
    });
    this.#ticker ??= setInterval(() => this.#poll(), POLL_MS);
    this.#retryProbes();
    this.#advance(fragment);
  }

  #poll(): void {
    const active = [...this.#reductions].filter(([, { isWhole }]) => !isWhole);
    for (const [fragment] of active) this.#advance(fragment);
    if (active.length > 0) return;
    clearInterval(this.#ticker);
    this.#ticker = undefined;
  }

  #advance(fragment: number): void {
    const active = this.#reductions.get(fragment)!;
    const { reduction } = active;
    const isConnected = (island: string): boolean => {
      const peer = this.#context.peer(island);
      return peer !== undefined && peer === this.#endpoints.get(island)?.peer;
    };
    const { outcome, questions } = reduction.ask(this.#options.nowMs(), isConnected);
    for (const asked of questions) this.#ask(asked);
    if (outcome === 'open') return;
    for (const island of this.#stragglers.after(reduction)) this.#markUnreachable(island);
    const lost = [...active.lost, ...reduction.lost];
    // If all updates were lost, the reduction fails and the islands upload to the coordinator.
    active.isWhole = outcome === 'whole' && reduction.lost.length < reduction.parts.length;
    if (!active.isWhole) this.#reductions.delete(fragment);
    else
      this.#ask(
        this.#checks.begin(reduction, active.sums, reduction.parts.map(({ island }) => island).filter(isConnected)),
      );
    this.#context.take({
      kind: 'reduced',
      fragment,
      version: reduction.version,
      lost: active.isWhole ? lost : null,
    });
  }

  #ask(asked: RecomputeRequest | undefined): void {
    if (asked !== undefined) this.#context.peer(asked.island)?.channel.send(asked.question);
  }

  mostBytes({ fragment, chunk }: Reduced): number {
    const reduction = this.#reductions.get(fragment)?.reduction;
    // A chunk sum that arrives after its merge is ignored, without penalty for the island.
    return reduction?.has(chunk) ? reduction.expected(chunk).bytes : this.#options.aggregation.mostBytes[fragment]!;
  }

  awaits(island: string, content: Reduced): boolean {
    return this.#isOpen(island, content) || this.#checks.awaits(island, content);
  }

  #isOpen(island: string, { fragment, version, chunk }: Reduced): boolean {
    const reduction = this.#reductions.get(fragment)?.reduction;
    return reduction?.version === version && reduction.awaits(chunk, island);
  }

  /** Accepts a chunk sum. @throws HelioError HELIO-4004 if its size is wrong, HELIO-4008 if its norm is impossible */
  async add(island: string, content: Reduced, { payload, hash }: Pick<Transfer, 'payload' | 'hash'>): Promise<void> {
    const { fragment, chunk, missing } = content;
    const sum = { island, hash, missing };
    if (this.#checks.awaits(island, content)) return this.#compare(fragment, sum);
    if (!this.#isOpen(island, content)) return;
    const { reduction, sums } = this.#reductions.get(fragment)!;
    const isKept = await this.#options.aggregation.takeChunk(fragment, { ...reduction.expected(chunk), payload });
    if (!isKept)
      throw new HelioError(
        'HELIO-4008',
        `The sum of chunk ${chunk} of fragment ${fragment} has a larger norm than its parts together.`,
        'Sum the requested parts.',
      );
    if (this.#reductions.get(fragment)?.reduction !== reduction) return;
    sums.set(chunk, sum);
    reduction.done(chunk, island, missing, this.#options.nowMs());
    this.#advance(fragment);
  }

  /** Compares a recomputed chunk sum with the original. */
  #compare(fragment: number, sum: ChunkSumReport): void {
    const { ask, liars } = this.#checks.take(fragment, sum);
    this.#ask(ask);
    const reason = `other islands found that it summed a chunk of fragment ${fragment} incorrectly`;
    for (const island of liars) this.#context.take({ kind: 'offended', island, reason });
  }

  /** Consumes a finished reduction. @returns the uploaded updates to add to it; undefined if there is none */
  take(fragment: number): ActiveReduction['others'] | undefined {
    const active = this.#reductions.get(fragment);
    if (active?.isWhole !== true) return undefined;
    this.#reductions.delete(fragment);
    return active.others;
  }

  /** Prepares an all-gather of a merge result; undefined if fewer than two receivers can reach each other. */
  async gather(fragment: number, packed: Packed, receivers: readonly string[]): Promise<AllGather | undefined> {
    const { islands } = this.#context.state();
    const known = receivers.flatMap((name) => islandOf(islands, name) ?? []);
    const gatherers = directIslands(this.#options.settings.outer, known).flatMap((island) => {
      const endpoint = this.#endpoints.get(island);
      return endpoint?.holder !== undefined && this.#context.peer(island) === endpoint.peer
        ? [{ peer: endpoint.peer, holder: endpoint.holder }]
        : [];
    });
    if (gatherers.length < 2) return void this.#gatherings.delete(`merged ${fragment}`);
    const gathering = await AllGather.of(packed, gatherers);
    this.#gatherings.set(`merged ${fragment}`, gathering);
    return gathering;
  }

  /** Prepares a joining island's peer-to-peer download; undefined without two reachable holders of the fragment. */
  async gatherWhole(peer: Peer, packed: Packed, held: NonNullable<Gather['held']>): Promise<AllGather | undefined> {
    if (!peer.capabilities.includes('gather') || peer.relay !== undefined) return undefined;
    const { fragment, version } = held;
    const isNear = isNearby(peer.address);
    const holders = allIslands(this.#context.state().islands)
      .filter(hasUsualLink)
      .flatMap(({ name, reach, status, shown }) => {
        const endpoint = this.#endpoints.get(name);
        const has =
          status === 'training' && shown[fragment] === version && (reach === 'open' || (reach === 'near' && isNear));
        return has && endpoint?.holder !== undefined && endpoint.peer !== peer
          ? [{ peer: endpoint.peer, holder: endpoint.holder }]
          : [];
      });
    if (holders.length < 2) return undefined;
    const first = this.#turn++ % holders.length;
    const some = [...holders.slice(first), ...holders.slice(0, first)].slice(0, MAX_HOLDERS);
    const gathering = await AllGather.of(packed, some, held);
    this.#gatherings.set(`whole ${fragment}`, gathering);
    return gathering;
  }

  /** Looks up a piece that an island could not fetch from a peer. */
  pieceOf(hash: string): Packed | undefined {
    for (const gathering of this.#gatherings.values()) {
      const piece = gathering.pieceOf(hash);
      if (piece !== undefined) return piece;
    }
    return undefined;
  }

  close(): void {
    clearInterval(this.#ticker);
  }

  /** Probes unreachable islands again after their retry delay. */
  #retryProbes(): void {
    const nowMs = this.#options.nowMs();
    for (const [island, endpoint] of this.#endpoints) {
      if (this.#context.peer(island) !== endpoint.peer) this.#endpoints.delete(island);
      else if (endpoint.holder === undefined && nowMs > endpoint.againMs)
        void this.#probe(island, { ...endpoint, againMs: nowMs + REPROBE_MS });
    }
  }

  /** Makes an island upload to the coordinator until a later probe succeeds. */
  #markUnreachable(island: string): void {
    const endpoint = this.#endpoints.get(island);
    if (endpoint?.holder === undefined) return;
    this.#endpoints.set(island, { ...endpoint, holder: undefined, againMs: this.#options.nowMs() + REPROBE_MS });
    this.#context.take({ kind: 'reachable', island, reach: null });
  }
}

type Reduced = Content & { readonly kind: 'reduced' };

const invalidOffer = (what: string): HelioError =>
  new HelioError('HELIO-4004', what, 'Use the chunk count and codec that the pull requests.');
