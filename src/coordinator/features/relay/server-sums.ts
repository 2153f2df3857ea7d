import type { Content, Transfer } from '../../../exchange/protocol/frame.ts';
import { RefusedForNow } from '../../../exchange/protocol/refusal.ts';
import type { Effect, Event, Region } from '../../core/events.ts';
import { relaySumName } from '../../core/merge/weights.ts';
import { entryOf, type PersistentMap } from '../../core/persistent-map.ts';
import type { ArrivedUpdate } from '../../core/state.ts';
import type { ServerOptions } from '../../server/options.ts';
import type { Peer } from '../../server/peer.ts';
import type { Receipts } from '../../server/receipts.ts';

type Sum = Content & { readonly kind: 'sum' };
type Request = Pick<Sum, 'fragment' | 'session'>;

/** Includes the fragment, because two fragments summed at the same version and time have the same session ID. */
const keyOf = ({ fragment, session }: Request): string => `${fragment} ${session}`;

/** Timeout for a relay's sum, counted from its last progress. */
const SUM_TIMEOUT_MS = 120_000;
/** After this many consecutive failed sums, a relay is suspended and its islands connect directly. */
const MAX_FAILURES = 3;
const SUSPENSION_S = 600;

export interface RelaySumsContext {
  /** The island updates of the fragment's pending merge, which relays are summing. */
  arrived(fragment: number): PersistentMap<ArrivedUpdate> | undefined;
  take(event: Event): void;
  relay(name: string): Peer | undefined;
  sendAway(relay: Peer, why: RefusedForNow): void;
}

interface Asked {
  readonly members: Region['members'];
  /** Norm bound for the relay's average: the largest norm among its islands' updates, plus a margin for the codec. */
  readonly mostLength: number;
  readonly came: { share: number; atMs: number };
}

interface Session {
  readonly request: Request;
  /** The pending requests for partial sums, by relay name. */
  readonly asked: Map<string, Asked>;
  readonly lost: string[];
}

/** Requests one average per relay for each merge, and handles relays that fail to deliver. */
export class RelaySums {
  readonly #options: Pick<ServerOptions, 'settings' | 'aggregation' | 'nowMs' | 'onFault'>;
  readonly #receipts: Receipts;
  readonly #context: RelaySumsContext;
  /** The merges for which relays are computing partial sums, by {@link keyOf}. */
  readonly #sessions = new Map<string, Session>();
  readonly #failures = new Map<string, number>();
  readonly #suspensions = new Map<string, { readonly untilMs: number; readonly why: string }>();

  constructor(options: ServerOptions, receipts: Receipts, context: RelaySumsContext) {
    this.#options = options;
    this.#receipts = receipts;
    this.#context = context;
  }

  /** Suspends a relay for a while. */
  rest(name: string, why: string): void {
    this.#suspensions.set(name, { untilMs: this.#options.nowMs() + 1000 * SUSPENSION_S, why });
  }

  /** @throws RefusedForNow if the relay is suspended */
  requireRested(name: string): void {
    const { untilMs = 0, why = '' } = this.#suspensions.get(name) ?? {};
    const restMs = untilMs - this.#options.nowMs();
    if (restMs > 0)
      throw new RefusedForNow(
        why,
        "Check the relay's log and network links. It retries automatically.",
        Math.ceil(restMs / 1000),
      );
  }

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
        (max, { island }) => Math.max(max, entryOf(arrived, island)?.length ?? Number.POSITIVE_INFINITY),
        0,
      );
      const maxNorm = settings.outer.normBound * longest;
      asked.set(relay, { members, mostLength: maxNorm, came: { share: 0, atMs: nowMs() } });
      peer.channel.send({ kind: 'sum', fragment, session, codec, members: named });
    }
    const request = { fragment, session };
    this.#sessions.set(keyOf(request), { request, asked, lost });
    this.#finish(keyOf(request));
  }

  mostBytes({ fragment }: Sum): number {
    return this.#options.aggregation.mostBytes[fragment] ?? 0;
  }

  awaits(peer: Peer, sum: Sum): boolean {
    const { name = '' } = peer;
    return this.#context.relay(name) === peer && this.#sessions.get(keyOf(sum))?.asked.has(name) === true;
  }

  /** Accepts a relay's sum. @throws HelioError HELIO-4004 if it cannot be decoded, HELIO-4008 if it is not finite */
  async handIn(peer: Peer, content: Sum, payload: Transfer['payload']): Promise<void> {
    if (!this.awaits(peer, content)) return;
    const { fragment, codec } = content;
    const name = peer.name!;
    const { mostLength: maxNorm } = this.#sessions.get(keyOf(content))!.asked.get(name)!;
    const update = { form: 'update', codec, payload } as const;
    const { length, kept } = await this.#options.aggregation.contribute(fragment, relaySumName(name), update, maxNorm);
    if (kept) return this.#end(name, keyOf(content), true);
    this.#options.onFault?.(new Error(`the norm ${length} exceeds the limit of ${maxNorm}`), `relay ${name}`);
    this.without(name, content);
  }

  /** Continues the merge without a relay that failed to deliver its sum. */
  without(name: string, request: Request): void {
    const key = keyOf(request);
    if (this.#sessions.get(key)?.asked.has(name) !== true) return;
    this.#fail(name);
    this.#end(name, key, false);
  }

  lose(name: string): void {
    for (const key of [...this.#sessions.keys()]) this.#end(name, key, false);
  }

  /** Times out stalled sums. Call it regularly. */
  expire(): void {
    const nowMs = this.#options.nowMs();
    for (const [key, { request, asked }] of this.#sessions)
      for (const [name, { came }] of asked) {
        const { content, share = 0 } = this.#context.relay(name)?.channel.underway ?? {};
        const own = content?.kind === 'sum' && keyOf(content) === key ? share : 0;
        if (own > came.share) [came.share, came.atMs] = [own, nowMs];
        if (nowMs - came.atMs > SUM_TIMEOUT_MS) this.without(name, request);
      }
  }

  #fail(name: string): void {
    const count = (this.#failures.get(name) ?? 0) + 1;
    const isSuspended = count >= MAX_FAILURES;
    this.#failures.set(name, isSuspended ? 0 : count);
    if (isSuspended) this.rest(name, `The relay ${name} repeatedly failed to deliver its sum.`);
    const peer = this.#context.relay(name);
    if (!isSuspended || peer === undefined) return;
    const what = `The relay ${name} failed to deliver its sum ${count} times in a row.`;
    this.#context.sendAway(
      peer,
      new RefusedForNow(what, 'Its islands connect to the run directly in the meantime.', SUSPENSION_S),
    );
  }

  /** Stops waiting for one relay. The merge continues once no relay is awaited. */
  #end(name: string, key: string, isDelivered: boolean): void {
    const { asked, lost } = this.#sessions.get(key) ?? {};
    const own = asked?.get(name);
    if (own === undefined) return;
    asked!.delete(name);
    if (isDelivered) this.#failures.delete(name);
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
