import type { Content, Transfer } from '../../protocol/frame.ts';
import { RefusedForNow } from '../../protocol/refusal.ts';
import type { Effect, Event, Region } from '../events.ts';
import { entryOf, type PersistentMap } from '../persistent-map.ts';
import { regionName } from '../relay-aggregation.ts';
import type { Arrived } from '../state.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';
import type { Receipts } from './receipts.ts';

type Sum = Content & { readonly kind: 'sum' };
type Request = Pick<Sum, 'fragment' | 'session'>;

/** Two fragments may be of one version, and be summed up at the same moment: their sessions have one name then. */
const keyOf = ({ fragment, session }: Request): string => `${fragment} ${session}`;

/** A relay that has sent nothing more of its sum for so long is not waited for. */
const SUM_MS = 120_000;
/** After so many sums in a row that were worth nothing, its islands go another way for a while. */
const MOST_FAILURES = 3;
const REST_S = 600;

export interface RelaySumsContext {
  /** What has arrived for a merge whose relays are asked. */
  arrived(fragment: number): PersistentMap<Arrived> | undefined;
  take(event: Event): void;
  /** The connection of a relay, while it is there. */
  relay(name: string): Peer | undefined;
  sendAway(relay: Peer, why: RefusedForNow): void;
}

interface Asked {
  readonly members: Region['members'];
  /** How long the average may be: no longer than the longest of what it is made of, but for what its codec adds. */
  readonly mostLength: number;
  readonly came: { share: number; atMs: number };
}

interface Session {
  readonly request: Request;
  /** By the name of the relay. */
  readonly asked: Map<string, Asked>;
  readonly lost: string[];
}

/** The averages that relays are asked for, one of each for a merge, and what becomes of those that do not come. */
export class RelaySums {
  readonly #options: Pick<ServerOptions, 'settings' | 'aggregation' | 'nowMs' | 'onFault'>;
  readonly #receipts: Receipts;
  readonly #context: RelaySumsContext;
  /** By {@link keyOf}. */
  readonly #sessions = new Map<string, Session>();
  readonly #failures = new Map<string, number>();
  readonly #rests = new Map<string, { readonly untilMs: number; readonly why: string }>();

  constructor(options: ServerOptions, receipts: Receipts, context: RelaySumsContext) {
    this.#options = options;
    this.#receipts = receipts;
    this.#context = context;
  }

  /** A relay is not let in for a while. */
  rest(name: string, why: string): void {
    this.#rests.set(name, { untilMs: this.#options.nowMs() + 1000 * REST_S, why });
  }

  /** @throws RefusedForNow for a relay that rests */
  requireRested(name: string): void {
    const { untilMs = 0, why = '' } = this.#rests.get(name) ?? {};
    const restMs = untilMs - this.#options.nowMs();
    if (restMs > 0)
      throw new RefusedForNow(why, 'Look at its log and its links. It asks again by itself.', Math.ceil(restMs / 1000));
  }

  /** Asks for the averages that a merge is made of. */
  ask({ fragment, session, regions }: Effect & { readonly kind: 'sum' }): void {
    const { settings, nowMs } = this.#options;
    const arrived = this.#context.arrived(fragment);
    const asked = new Map<string, Asked>();
    const lost: string[] = [];
    for (const { relay, codec, members } of regions) {
      const peer = this.#context.relay(relay);
      const named = members.flatMap(({ island, weight }) => {
        const hash = this.#receipts.hashOf(fragment, island);
        return hash === undefined ? [] : [{ island, weight, hash }];
      });
      if (peer === undefined || arrived === undefined || named.length < members.length) {
        lost.push(...members.map(({ island }) => island));
        continue;
      }
      const longest = members.reduce(
        (most, { island }) => Math.max(most, entryOf(arrived, island)?.length ?? Number.POSITIVE_INFINITY),
        0,
      );
      const mostLength = settings.outer.normBound * longest;
      asked.set(relay, { members, mostLength, came: { share: 0, atMs: nowMs() } });
      peer.channel.send({ kind: 'sum', fragment, session, codec, members: named });
    }
    const request = { fragment, session };
    this.#sessions.set(keyOf(request), { request, asked, lost });
    this.#finish(keyOf(request));
  }

  mostBytes({ fragment }: Sum): number {
    return this.#options.aggregation.mostBytes[fragment] ?? 0;
  }

  /** Whether a connection is that of a relay which was asked for it. */
  awaits(peer: Peer, sum: Sum): boolean {
    const { name = '' } = peer;
    return this.#context.relay(name) === peer && this.#sessions.get(keyOf(sum))?.asked.has(name) === true;
  }

  /** @throws HelioError HELIO-4004 when it cannot be read, HELIO-4008 when it is not finite */
  async handIn(peer: Peer, content: Sum, payload: Transfer['payload']): Promise<void> {
    if (!this.awaits(peer, content)) return;
    const { fragment, codec } = content;
    const name = peer.name!;
    const { mostLength } = this.#sessions.get(keyOf(content))!.asked.get(name)!;
    const update = { form: 'update', codec, payload } as const;
    const { length, kept } = await this.#options.aggregation.contribute(fragment, regionName(name), update, mostLength);
    if (kept) return this.#end(name, keyOf(content), true);
    this.#options.onFault?.(new Error(`length ${length}, at most ${mostLength}`), `relay ${name}`);
    this.without(name, content);
  }

  /** A relay does not hand in what it was asked for. */
  without(name: string, request: Request): void {
    const key = keyOf(request);
    if (this.#sessions.get(key)?.asked.has(name) !== true) return;
    this.#fail(name);
    this.#end(name, key, false);
  }

  /** A relay is not there any more. */
  lose(name: string): void {
    for (const key of [...this.#sessions.keys()]) this.#end(name, key, false);
  }

  /** To be called regularly. */
  expire(): void {
    const nowMs = this.#options.nowMs();
    for (const [key, { request, asked }] of this.#sessions)
      for (const [name, { came }] of asked) {
        const { content, share = 0 } = this.#context.relay(name)?.channel.underway ?? {};
        const own = content?.kind === 'sum' && keyOf(content) === key ? share : 0;
        if (own > came.share) [came.share, came.atMs] = [own, nowMs];
        if (nowMs - came.atMs > SUM_MS) this.without(name, request);
      }
  }

  #fail(name: string): void {
    const count = (this.#failures.get(name) ?? 0) + 1;
    const rests = count >= MOST_FAILURES;
    this.#failures.set(name, rests ? 0 : count);
    if (rests) this.rest(name, `The relay ${name} did not hand in what it was asked for, several times.`);
    const peer = this.#context.relay(name);
    if (!rests || peer === undefined) return;
    const what = `The relay ${name} did not hand in what it was asked for, ${count} times in a row.`;
    this.#context.sendAway(peer, new RefusedForNow(what, 'Its islands join the run itself meanwhile.', REST_S));
  }

  /** Nothing is awaited of a relay any more; the merge goes on once that is so of all. */
  #end(name: string, key: string, isHere: boolean): void {
    const { asked, lost } = this.#sessions.get(key) ?? {};
    const own = asked?.get(name);
    if (own === undefined) return;
    asked!.delete(name);
    if (isHere) this.#failures.delete(name);
    else lost!.push(...own.members.map(({ island }) => island));
    this.#finish(key);
  }

  #finish(key: string): void {
    const { request, asked, lost } = this.#sessions.get(key)!;
    if (asked.size > 0) return;
    this.#sessions.delete(key);
    this.#context.take({ kind: 'summed', ...request, lost });
  }
}
