import type { Effect, Event } from '../../../coordinator/core/events.ts';
import { islandOf, trainingNames } from '../../../coordinator/core/membership/roster.ts';
import type { RunSettings, RunState } from '../../../coordinator/core/state.ts';
import { directIslands, hasUsualLink } from '../../../coordinator/features/butterfly/merge.ts';
import { REPROBE_MS, Reduction, Stragglers } from '../../../coordinator/features/butterfly/reduction.ts';
import { MAX_HOLDERS } from '../../../coordinator/features/butterfly/server-all-gather.ts';
import { CHECK_ONE_IN } from '../../../coordinator/features/butterfly/sum-checks.ts';
import { chunkCount } from '../../../exchange/outer/chunks.ts';
import { encodedBytes } from '../../../exchange/outer/codecs/numbers.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { type Offer, type PeerAddress, type Reduce, sumCodecOf } from '../../../exchange/protocol/butterfly.ts';
import type { NumberCodecName } from '../../../exchange/protocol/codec-names.ts';
import type { Timeline } from '../core/timeline.ts';
import type { Connection } from '../network/connection.ts';
import { PendingPieces, SimulatedAllGather } from './all-gather.ts';
import type { Member } from './member.ts';

export interface ButterflyParts {
  readonly settings: RunSettings;
  readonly fragments: readonly Fragment[];
  readonly timeline: Timeline;
  /** Interval between checks for stragglers. */
  readonly lookMs: number;
  readonly members: ReadonlyMap<string, Member>;
  state(): RunState;
  dispatch(event: Event): void;
}

/** By island: whether the process that offered the update is still alive. */
type Offers = ReadonlyMap<string, () => boolean>;

interface ActiveReduction {
  readonly reduction: Reduction;
  readonly offers: Offers;
  isOver: boolean;
}

/** Size of a reduce request: a base, plus an amount per contributing island. */
const REQUEST_BYTES = 100;
const PART_BYTES = 216;
/** Placeholders: the simulation has no addresses or chunk contents. */
const NOWHERE: PeerAddress = { host: null, port: 0, key: '' };
const CHUNK = { hash: '', squares: 0 };

/** Simulates butterfly all-reduce on the world's links, following `coordinator/features/butterfly/`. */
export class ButterflyDriver {
  readonly #parts: ButterflyParts;
  readonly #offers = new Map<number, Map<string, () => boolean>>();
  readonly #stragglers = new Stragglers();
  /** Round-robin counter over the islands that hold a fragment, to spread the upload load. */
  #turn = 0;

  constructor(parts: ButterflyParts) {
    this.#parts = parts;
  }

  /** Records that an island holds its update for its peers. @returns false if it must upload it instead */
  keep(island: string, fragment: number): boolean {
    const { stage } = this.#parts.state().fragments[fragment]!;
    if (stage.kind !== 'pulling' || stage.direct?.includes(island) !== true) return false;
    const offers = this.#offers.get(fragment) ?? new Map<string, () => boolean>();
    this.#offers.set(fragment, offers.set(island, this.#linkOf(island).untilBroken()));
    return true;
  }

  /** Runs the reduce-scatter, then dispatches `reduced`. */
  reduce({ fragment, version, contributions }: Effect & { readonly kind: 'reduce' }): void {
    const { settings, fragments, timeline, dispatch } = this.#parts;
    const { elements } = fragments[fragment]!;
    const offers = this.#offers.get(fragment)!;
    this.#offers.delete(fragment);
    const islands = contributions.flatMap(({ island, isOffered }) => (isOffered ? [island] : []));
    // Deferred, so that the state machine finishes its current transition first.
    if (islands.length === 0)
      return timeline.at(timeline.nowMs, () => dispatch({ kind: 'reduced', fragment, version, lost: null }));
    const chunks = Array.from({ length: chunkCount(elements, islands.length) }, () => CHUNK);
    const counts = { version, round: 0, steps: 0, tokens: 0, signature: '' };
    const offer: Offer = {
      kind: 'offer',
      fragment,
      codec: settings.outer.upCodec as NumberCodecName,
      chunks,
      ...counts,
    };
    const parts = islands.map((island) => ({ island, offer, holder: NOWHERE, scale: 1 }));
    const active = { reduction: new Reduction(version, elements, parts), offers, isOver: false };
    timeline.at(timeline.nowMs, () => this.#poll(active));
  }

  #poll(active: ActiveReduction): void {
    const { timeline, lookMs } = this.#parts;
    this.#advance(active);
    if (!active.isOver) timeline.at(timeline.nowMs + lookMs, () => this.#poll(active));
  }

  #advance(active: ActiveReduction): void {
    if (active.isOver) return;
    const { reduction, offers } = active;
    const { outcome, questions } = reduction.ask(this.#parts.timeline.nowMs, (island) => offers.get(island)!());
    for (const { island, question } of questions) this.#ask(active, island, question);
    if (outcome === 'open') return;
    active.isOver = true;
    for (const island of this.#stragglers.after(reduction)) this.#demote(island);
    const { version, parts, lost } = reduction;
    const isWhole = outcome === 'whole' && lost.length < parts.length;
    if (isWhole && parts.length > 2) this.#check(active);
    this.#parts.dispatch({
      kind: 'reduced',
      fragment: parts[0]!.offer.fragment,
      version,
      lost: isWhole ? lost : null,
    });
  }

  /** A spot check recomputes one chunk's sum. Simulated islands are honest, so only its traffic matters. */
  #check(active: ActiveReduction): void {
    const { version, parts } = active.reduction;
    const count = parts[0]!.offer.chunks.length;
    const chunk = version % Math.max(CHECK_ONE_IN, count);
    const { island } = parts[(chunk + 1) % parts.length]!;
    if (chunk < count && active.offers.get(island)!()) this.#ask(active, island, active.reduction.questionOf(chunk));
  }

  /** An island downloads a chunk from each peer and uploads the sum to the coordinator. */
  #ask(active: ActiveReduction, island: string, { chunk, codec, elements }: Reduce): void {
    const { timeline } = this.#parts;
    const { reduction, offers } = active;
    const own = this.#linkOf(island);
    const bytes = encodedBytes(codec, elements);
    const others = reduction.parts.flatMap((part, place) => (part.island === island ? [] : [place]));
    const send = (missing: readonly number[]): void => {
      own.sendUp(encodedBytes(sumCodecOf(codec), elements), () => {
        reduction.done(chunk, island, missing, timeline.nowMs);
        this.#advance(active);
      });
    };
    own.sendDown(REQUEST_BYTES + PART_BYTES * reduction.parts.length, () => {
      const awaited = new PendingPieces(timeline, others, bytes * others.length, own.unlessBroken(send));
      for (const place of others) {
        const name = reduction.parts[place]!.island;
        if (offers.get(name)!())
          awaited.fetch(place, (arrive) => this.#linkOf(name).sendTo(own, bytes, arrive, 'with question'));
      }
    });
  }

  /** Marks a straggler unreachable, so that it uploads to the coordinator, and retries it later. */
  #demote(island: string): void {
    const { timeline, dispatch } = this.#parts;
    if (islandOf(this.#parts.state().islands, island)?.reach === undefined) return;
    dispatch({ kind: 'reachable', island, reach: null });
    const tryAgain = this.#linkOf(island).unlessBroken(() => dispatch({ kind: 'reachable', island, reach: 'open' }));
    timeline.at(timeline.nowMs + REPROBE_MS, tryAgain);
  }

  /** Starts an all-gather of a merged fragment; undefined if fewer than two receivers can take part. */
  gather(receivers: readonly string[], bytes: number): SimulatedAllGather | undefined {
    const { settings, timeline } = this.#parts;
    const { islands } = this.#parts.state();
    const known = receivers.flatMap((name) => islandOf(islands, name) ?? []);
    const direct = directIslands(settings.outer, known).map((name) => this.#linkOf(name));
    return direct.length < 2 ? undefined : new SimulatedAllGather(timeline, bytes, direct);
  }

  /** Lets a joining island download a fragment from peers; undefined if fewer than two have it. */
  gatherWhole(fragment: number, { name, direct: own }: Member, bytes: number): SimulatedAllGather | undefined {
    const { islands, fragments } = this.#parts.state();
    const { version } = fragments[fragment]!;
    const holders = trainingNames(islands).filter((other) => {
      const island = islandOf(islands, other)!;
      return other !== name && island.reach !== undefined && hasUsualLink(island) && island.shown[fragment] === version;
    });
    if (own === undefined || holders.length < 2) return undefined;
    const first = this.#turn++ % holders.length;
    const some = [...holders.slice(first), ...holders.slice(0, first)].slice(0, MAX_HOLDERS);
    return new SimulatedAllGather(
      this.#parts.timeline,
      bytes,
      [own.connection],
      some.map((holder) => this.#linkOf(holder)),
    );
  }

  #linkOf(island: string): Connection {
    return this.#parts.members.get(island)!.direct!.connection;
  }
}
