import { randomInt } from 'node:crypto';
import { chunkCount } from '../../outer/chunks.ts';
import { scalesOf } from '../../outer/merge.ts';
import type { Gather, Holder, Listens, Offer } from '../../protocol/butterfly.ts';
import type { Content, Packed, Transfer } from '../../protocol/frame.ts';
import { HelioError } from '../../util/errors.ts';
import type { Effect, Event } from '../events.ts';
import { directIslands, hasUsualLink } from '../reduce-scatter.ts';
import { allIslands, islandOf } from '../roster.ts';
import type { RunState } from '../state.ts';
import { Gathering, MOST_HOLDERS } from './all-gather.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';
import { isNearby, reachOf } from './reach.ts';
import { AGAIN_MS, type Part, Reduction } from './reduction.ts';
import { Stragglers } from './stragglers.ts';
import { type Asked, type Sum, SumChecks } from './sum-checks.ts';

export interface ButterflyContext {
  state(): RunState;
  peer(island: string): Peer | undefined;
  take(event: Event): void;
}

type Options = Pick<ServerOptions, 'settings' | 'aggregation' | 'nowMs' | 'randomInt' | 'checks'>;
type Reducing = Effect & { readonly kind: 'reduce' };

/** How an island is reached, on which connection it said so, and when it is tried again that could not be. */
interface Site {
  readonly peer: Peer;
  readonly listens: Omit<Listens, 'kind'>;
  readonly holder: Holder | undefined;
  readonly againMs: number;
}

interface UnderWay {
  readonly reduction: Reduction;
  readonly others: readonly { readonly island: string; readonly scale: number }[];
  /** Who offered something that nobody can ask for any more. */
  readonly lost: readonly string[];
  /** Of each chunk. */
  readonly sums: Map<number, Sum>;
  isWhole: boolean;
}

const LOOK_MS = 250;

/** Where islands exchange directly, the coordinator says who asks whom for what. It keeps no update of theirs; sums come in chunks. */
export class Butterfly {
  readonly #options: Options;
  readonly #context: ButterflyContext;
  readonly #sites = new Map<string, Site>();
  /** Of each fragment, what islands offer for the merge that is under way. */
  readonly #offers = new Map<number, Map<string, Offer>>();
  /** Of each fragment the sum that is under way, and who is not in it, as it is handed in to the coordinator. */
  readonly #reductions = new Map<number, UnderWay>();
  /** Of each fragment the newest merge: whoever lacks a piece asks for it. */
  readonly #gatherings = new Map<string, Gathering>();
  readonly #checks: SumChecks;
  readonly #stragglers = new Stragglers();
  /** So that those that have a fragment share the work of handing it on. */
  #turn = 0;
  #ticker: NodeJS.Timeout | undefined;

  constructor(options: Options, context: ButterflyContext) {
    this.#options = options;
    this.#checks = new SumChecks(options.randomInt ?? randomInt);
    this.#context = context;
  }

  /** An island answers others: it is tried whether they reach it. */
  async listens(peer: Peer, island: string, { port, key }: Omit<Listens, 'kind'>): Promise<void> {
    const before = this.#sites.get(island);
    const { settings, nowMs, checks } = this.#options;
    // One behind a relay is reached by that.
    if (settings.outer.topology !== 'butterfly' || peer.relay !== undefined || before?.peer === peer) return;
    // What stays with its island cannot be computed again, and whoever is not trusted adds up nothing for others.
    if (checks?.isChecked(islandOf(this.#context.state().islands, island)?.invitation ?? null) === true) return;
    await this.#try(island, { peer, listens: { port, key }, holder: undefined, againMs: nowMs() + AGAIN_MS });
  }

  async #try(island: string, site: Site): Promise<void> {
    this.#sites.set(island, site);
    const reached = await reachOf(site.peer.address, site.listens);
    if (reached === undefined || this.#context.peer(island) !== site.peer) return;
    this.#sites.set(island, { ...site, holder: reached.holder });
    this.#context.take({ kind: 'reachable', island, reach: reached.reach });
  }

  /** @throws HelioError HELIO-4004 when it is cut otherwise than was asked for */
  keep(island: string, offer: Offer, islands: number): void {
    const { aggregation, settings } = this.#options;
    const count = chunkCount(aggregation.fragments[offer.fragment]!.elements, islands);
    if (offer.chunks.length !== count || offer.codec !== settings.outer.upCodec)
      throw unfit(
        `An offer has ${offer.chunks.length} chunks in ${offer.codec}, and not ${count} in ${settings.outer.upCodec}.`,
      );
    const offers = this.#offers.get(offer.fragment) ?? new Map<string, Offer>();
    this.#offers.set(offer.fragment, offers.set(island, offer));
  }

  /** Has islands add up what they offer. */
  async reduce({ fragment, version, contributions }: Reducing): Promise<void> {
    const { aggregation, settings } = this.#options;
    const offers = this.#offers.get(fragment);
    this.#offers.delete(fragment);
    await aggregation.dropChunks(fragment);
    const scales = scalesOf(contributions, settings.outer.normBound);
    const parts = contributions.flatMap(({ island, isOffered }, i): readonly Part[] => {
      const offer = offers?.get(island);
      // Whoever has left meanwhile may still answer.
      const holder = this.#sites.get(island)?.holder;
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
    this.#ticker ??= setInterval(() => this.#look(), LOOK_MS);
    this.#tryAgain();
    this.#advance(fragment);
  }

  #look(): void {
    const underWay = [...this.#reductions].filter(([, { isWhole }]) => !isWhole);
    for (const [fragment] of underWay) this.#advance(fragment);
    if (underWay.length > 0) return;
    clearInterval(this.#ticker);
    this.#ticker = undefined;
  }

  #advance(fragment: number): void {
    const underWay = this.#reductions.get(fragment)!;
    const { reduction } = underWay;
    // Of one that is gone there is neither.
    const isThere = (island: string): boolean => {
      const peer = this.#context.peer(island);
      return peer !== undefined && peer === this.#sites.get(island)?.peer;
    };
    const { outcome, questions } = reduction.ask(this.#options.nowMs(), isThere);
    for (const asked of questions) this.#ask(asked);
    if (outcome === 'open') return;
    for (const island of this.#stragglers.after(reduction)) this.#giveUp(island);
    const lost = [...underWay.lost, ...reduction.lost];
    // Where nobody's work is left, all hand it in again.
    underWay.isWhole = outcome === 'whole' && reduction.lost.length < reduction.parts.length;
    if (!underWay.isWhole) this.#reductions.delete(fragment);
    else
      this.#ask(
        this.#checks.begin(reduction, underWay.sums, reduction.parts.map(({ island }) => island).filter(isThere)),
      );
    this.#context.take({
      kind: 'reduced',
      fragment,
      version: reduction.version,
      lost: underWay.isWhole ? lost : null,
    });
  }

  #ask(asked: Asked | undefined): void {
    if (asked !== undefined) this.#context.peer(asked.island)?.channel.send(asked.question);
  }

  /** Bytes that the sum of a chunk has, where it is awaited of this island. @throws HelioError HELIO-4004 where it is not */
  mostBytes({ fragment, chunk }: Reduced): number {
    const reduction = this.#reductions.get(fragment)?.reduction;
    // One that comes late is passed over, and no offence.
    return reduction?.has(chunk) ? reduction.expected(chunk).bytes : this.#options.aggregation.mostBytes[fragment]!;
  }

  awaits(island: string, content: Reduced): boolean {
    return this.#isOpen(island, content) || this.#checks.awaits(island, content);
  }

  #isOpen(island: string, { fragment, version, chunk }: Reduced): boolean {
    const reduction = this.#reductions.get(fragment)?.reduction;
    return reduction?.version === version && reduction.awaits(chunk, island);
  }

  /** The sum of a chunk. @throws HelioError HELIO-4004 or HELIO-4008 when no sum of its parts can be like that */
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
        `The sum of chunk ${chunk} of fragment ${fragment} is longer than its parts together.`,
        'Add up what was asked for.',
      );
    if (this.#reductions.get(fragment)?.reduction !== reduction) return;
    sums.set(chunk, sum);
    reduction.done(chunk, island, missing, this.#options.nowMs());
    this.#advance(fragment);
  }

  /** A chunk was added up again. */
  #compare(fragment: number, sum: Sum): void {
    const { ask, liars } = this.#checks.take(fragment, sum);
    this.#ask(ask);
    const reason = `it added up a part of fragment ${fragment} falsely, as other islands found`;
    for (const island of liars) this.#context.take({ kind: 'offended', island, reason });
  }

  /** What a merge of a fragment takes besides the sum, once; undefined where islands handed in to the coordinator alone. */
  take(fragment: number): UnderWay['others'] | undefined {
    const underWay = this.#reductions.get(fragment);
    if (underWay?.isWhole !== true) return undefined;
    this.#reductions.delete(fragment);
    return underWay.others;
  }

  /** Lets receivers that reach one another have what was merged from each other; undefined where there are fewer than two. */
  async gather(fragment: number, packed: Packed, receivers: readonly string[]): Promise<Gathering | undefined> {
    const { islands } = this.#context.state();
    const known = receivers.flatMap((name) => islandOf(islands, name) ?? []);
    const gatherers = directIslands(this.#options.settings.outer, known).flatMap((island) => {
      const site = this.#sites.get(island);
      return site?.holder !== undefined && this.#context.peer(island) === site.peer
        ? [{ peer: site.peer, holder: site.holder }]
        : [];
    });
    if (gatherers.length < 2) return void this.#gatherings.delete(`merged ${fragment}`);
    const gathering = await Gathering.of(packed, gatherers);
    this.#gatherings.set(`merged ${fragment}`, gathering);
    return gathering;
  }

  /** Lets one that comes have a fragment from those that have it; undefined where fewer than two of them are reached. */
  async gatherWhole(peer: Peer, packed: Packed, held: NonNullable<Gather['held']>): Promise<Gathering | undefined> {
    if (!peer.capabilities.includes('gather') || peer.relay !== undefined) return undefined;
    const { fragment, version } = held;
    const isNear = isNearby(peer.address);
    const holders = allIslands(this.#context.state().islands)
      .filter(hasUsualLink)
      .flatMap(({ name, reach, status, shown }) => {
        const site = this.#sites.get(name);
        const has =
          status === 'training' && shown[fragment] === version && (reach === 'open' || (reach === 'near' && isNear));
        return has && site?.holder !== undefined && site.peer !== peer
          ? [{ peer: site.peer, holder: site.holder }]
          : [];
      });
    if (holders.length < 2) return undefined;
    const first = this.#turn++ % holders.length;
    const some = [...holders.slice(first), ...holders.slice(0, first)].slice(0, MOST_HOLDERS);
    const gathering = await Gathering.of(packed, some, held);
    this.#gatherings.set(`whole ${fragment}`, gathering);
    return gathering;
  }

  /** A piece that an island could not get from another. */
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

  /** Those that could not be reached a while ago. */
  #tryAgain(): void {
    const nowMs = this.#options.nowMs();
    for (const [island, site] of this.#sites) {
      if (this.#context.peer(island) !== site.peer) this.#sites.delete(island);
      else if (site.holder === undefined && nowMs > site.againMs)
        void this.#try(island, { ...site, againMs: nowMs + AGAIN_MS });
    }
  }

  /** It hands in to the coordinator from now on, and is tried again later. */
  #giveUp(island: string): void {
    const site = this.#sites.get(island);
    if (site?.holder === undefined) return;
    this.#sites.set(island, { ...site, holder: undefined, againMs: this.#options.nowMs() + AGAIN_MS });
    this.#context.take({ kind: 'reachable', island, reach: null });
  }
}

type Reduced = Content & { readonly kind: 'reduced' };

const unfit = (what: string): HelioError => new HelioError('HELIO-4004', what, 'Offer what the pull asks for.');
