import { setTimeout as sleep } from 'node:timers/promises';
import { contextOf, type SumContext } from '../../../exchange/privacy/secure-sum/committee.ts';
import type { Mask } from '../../../exchange/privacy/secure-sum/masks.ts';
import { isRingConnected, partnersOf } from '../../../exchange/privacy/secure-sum/ring.ts';
import { answerBytes, unmask } from '../../../exchange/privacy/secure-sum/unmask.ts';
import { fromBase64, isSignedBy } from '../../../exchange/protocol/identity.ts';
import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import {
  type Contributor,
  SEED_BYTES,
  type SignedWork,
  type Sum,
  unmaskText,
  type Witness,
  witnessText,
} from '../../../exchange/protocol/secure-sum.ts';
import { HelioError } from '../../../util/errors.ts';
import type { UnmaskedSum } from '../../aggregation/aggregation.ts';
import { SpillBuffer } from '../../aggregation/spill-buffer.ts';
import type { Effect, Event } from '../../core/events.ts';
import { has } from '../../core/persistent-map.ts';
import type { RunState } from '../../core/state.ts';
import type { ServerOptions } from '../../server/options.ts';
import type { Peer } from '../../server/peer.ts';

export type Shares = IslandMessage & { readonly kind: 'shares' };

interface Announced {
  /** The hash of the masked update that these secret shares belong to. */
  readonly hash: string;
  readonly commitments: Uint8Array;
  /** Encrypted secret shares, one per committee member; kept in base64url, as they are forwarded unchanged. */
  readonly sealed: readonly (() => Uint8Array)[];
}

/** Shares beyond this size spill to a file. A sum of 1,000 participants has about 200 MB. */
const IN_MEMORY_BYTES = 64 * 1024 * 1024;

/** Maximum times an island may send shares for one sum. It may have to mask its update again after reconnecting. */
const MAX_TIMES = 8;

/** The encrypted secret shares that the participants of one secure sum send with their masked updates. */
export class SealedShares {
  readonly session: string;
  /** Secret shares that arrived before the masked update that they belong to. */
  readonly #announced = new Map<string, Announced>();
  readonly #times = new Map<string, number>();
  readonly #kept = new Map<string, Announced & { readonly work: SignedWork }>();
  readonly #buffer = new SpillBuffer(IN_MEMORY_BYTES);

  constructor(session: string) {
    this.session = session;
  }

  /** Stores an island's shares, unless it has sent too many. @throws HelioError HELIO-3002 if the disk is full */
  announce(island: string, { hash, commitments, sealed }: Shares): void {
    const times = (this.#times.get(island) ?? 0) + 1;
    if (times > MAX_TIMES) return;
    this.#times.set(island, times);
    this.#announced.set(island, {
      hash,
      commitments: fromBase64(commitments),
      sealed: sealed.map((text) => this.#buffer.put(Buffer.from(text, 'latin1'))),
    });
  }

  /** Links an arrived update to its shares. @returns false if the shares were for another update */
  keep(island: string, work: SignedWork): boolean {
    const announced = this.#announced.get(island);
    if (announced?.hash !== work.hash) return false;
    this.#kept.set(island, { ...announced, work });
    return true;
  }

  workOf(island: string): SignedWork {
    return this.#kept.get(island)!.work;
  }

  commitmentsOf(island: string): Uint8Array {
    return this.#kept.get(island)!.commitments;
  }

  sealedFor(member: number, island: string): string {
    return Buffer.from(this.#kept.get(island)!.sealed[member]!()).toString('latin1');
  }

  clear(): void {
    this.#buffer.clear();
  }
}

type Unmasked = IslandMessage & { readonly kind: 'unmasked' };
type Witnessed = IslandMessage & { readonly kind: 'witnessed' };

/** A committee member's answer so far; long answers arrive in parts. */
interface Answer {
  readonly bytes: Uint8Array;
  length: number;
}

interface Unmasking {
  readonly session: string;
  readonly fragment: number;
  readonly context: SumContext;
  readonly contributors: Contributor[];
  /** The host's signature over the list of contributors. */
  readonly signature: string;
  readonly shares: SealedShares;
  /** The committee members' confirmations of the contributor list, by participant index. */
  readonly witnesses: Map<number, Witness>;
  isCommitteeAsked: boolean;
  readonly answerBytes: number;
  readonly answers: Map<number, Answer>;
  masks: readonly Mask[] | undefined;
  readonly clipScale: number | undefined;
}

export interface SecureSumsContext {
  state(): RunState;
  peer(island: string): Peer | undefined;
  take(event: Event): void;
}

type Options = Pick<ServerOptions, 'run' | 'sign' | 'settings'>;

/** Sending pauses above this many buffered bytes, up to a total wait: members of a large committee get megabytes. */
const MAX_WAITING_BYTES = 64 * 1024 * 1024;
const MAX_WAIT_MS = 10_000;

const random = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));

/**
 * Stores the shares sent with masked updates, and asks each sum's committee to unmask it. The coordinator never learns
 * both the self-mask seed and the pairwise seeds of one island.
 */
export class SecureSums {
  readonly #options: Options;
  readonly #context: SecureSumsContext;
  /** The secure aggregation round in progress for each fragment. */
  readonly #pulled = new Map<number, { readonly context: SumContext; readonly shares: SealedShares }>();
  readonly #asked = new Map<number, Unmasking>();

  constructor(options: Options, context: SecureSumsContext) {
    this.#options = options;
    this.#context = context;
  }

  /** Stores an island's shares, unless their sum is finished. Throws HELIO-4004 if their number is wrong. */
  handIn(island: string, shares: Shares): void {
    const stage = this.#context.state().fragments[shares.fragment]?.stage;
    if (stage?.kind !== 'pulling' || stage.sum?.session !== shares.session || has(stage.arrived, island)) return;
    const { sites } = stage.sum;
    const site = sites.findIndex((each) => each.island === island);
    if (site < 0) return;
    const pulled = this.#pulledFor(shares.fragment, stage.sum);
    const { committee, ring } = pulled.context;
    if (
      fromBase64(shares.commitments).length !== SEED_BYTES * partnersOf(site, sites.length, ring).length ||
      shares.sealed.length !== committee.length
    )
      throw new HelioError(
        'HELIO-4004',
        'The number of shares does not match the secure sum.',
        'Send the shares that the pull requests.',
      );
    pulled.shares.announce(island, shares);
  }

  #pulledFor(fragment: number, sum: Sum) {
    const before = this.#pulled.get(fragment);
    if (before?.shares.session === sum.session) return before;
    before?.shares.clear();
    const { version } = this.#context.state().fragments[fragment]!;
    const pulled = { context: this.#contextOf(fragment, version, sum), shares: new SealedShares(sum.session) };
    this.#pulled.set(fragment, pulled);
    return pulled;
  }

  #contextOf(fragment: number, version: number, sum: Sum): SumContext {
    const { run, settings } = this.#options;
    return contextOf(run, fragment, version, sum, settings.outer.secureAggregation?.committee);
  }

  /** Whether a masked update belongs to the current secure aggregation round. If so, its secret shares are kept. */
  isPart(fragment: number, island: string, work: SignedWork): boolean {
    const stage = this.#context.state().fragments[fragment]?.stage;
    const pulled = this.#pulled.get(fragment);
    return (
      stage?.kind === 'pulling' &&
      pulled !== undefined &&
      pulled.shares.session === stage.sum?.session &&
      pulled.shares.keep(island, work)
    );
  }

  /** Starts unmasking. If only some participants hold shares, all are first asked to sign the list of contributors. */
  async ask({ fragment, sum, contributors }: Effect & { readonly kind: 'unmask' }): Promise<void> {
    const { run, sign } = this.#options;
    const { session, sites, clipScale } = sum;
    const { context, shares } = this.#pulled.get(fragment)!;
    this.#pulled.delete(fragment);
    this.#asked.get(fragment)?.shares.clear();
    const signature = await sign(unmaskText(run, fragment, session, contributors));
    const asked: Unmasking = {
      session,
      fragment,
      context,
      contributors: [...contributors],
      signature,
      shares,
      witnesses: new Map(),
      isCommitteeAsked: false,
      answerBytes: answerBytes(context, contributors),
      answers: new Map(),
      masks: undefined,
      clipScale,
    };
    this.#asked.set(fragment, asked);
    if (!isRingConnected(contributors, context.ring))
      return this.#context.take({ kind: 'unmasked', fragment, session, masks: false });
    if (context.witnesses === 0) return this.#askCommittee(asked);
    const question = { kind: 'witness', fragment, session, contributors: asked.contributors, signature } as const;
    for (const { island } of sites) this.#context.peer(island)?.channel.send(question);
  }

  /** Accepts a signature over the list of contributors. @throws HelioError HELIO-4008 if it is invalid */
  async witness(island: string, { fragment, session, signature }: Witnessed): Promise<void> {
    const asked = this.#asked.get(fragment);
    if (asked?.session !== session || asked.isCommitteeAsked) return;
    const { context, contributors, witnesses } = asked;
    const site = context.sites.findIndex((each) => each.island === island);
    if (site < 0) return;
    const text = witnessText(this.#options.run, fragment, session, contributors);
    if (!(await isSignedBy(context.sites[site]!.key, text, signature)))
      throw new HelioError(
        'HELIO-4008',
        "A participant's signature does not match the list of contributors.",
        'The island must sign the contributor list exactly as the coordinator sent it.',
      );
    witnesses.set(site, { site, signature });
    if (witnesses.size >= context.witnesses && !asked.isCommitteeAsked) await this.#askCommittee(asked);
  }

  /** Sends each committee member the shares that are encrypted for it. */
  async #askCommittee(asked: Unmasking): Promise<void> {
    asked.isCommitteeAsked = true;
    const { session, fragment, context, contributors, signature, shares } = asked;
    const witnesses = context.witnesses === 0 ? {} : { witnesses: [...asked.witnesses.values()] };
    const sent: Peer[] = [];
    const waitingBytes = (): number => sent.reduce((sum, { socket }) => sum + socket.bufferedAmount, 0);
    let remainingWaitMs = MAX_WAIT_MS;
    for (const [place, member] of context.committee.entries()) {
      if (this.#asked.get(fragment) !== asked || asked.masks !== undefined) return;
      const peer = this.#context.peer(context.sites[member]!.island);
      if (peer === undefined) continue;
      peer.channel.send({
        kind: 'unmask',
        fragment,
        session,
        contributors: contributors.map((who) => {
          const { island } = context.sites[who.site]!;
          return { ...who, sealed: shares.sealedFor(place, island), work: shares.workOf(island) };
        }),
        signature,
        ...witnesses,
      });
      sent.push(peer);
      for (; remainingWaitMs > 0 && waitingBytes() > MAX_WAITING_BYTES; remainingWaitMs -= 10) await sleep(10);
    }
  }

  /** Accepts part of a committee member's answer. @throws HelioError HELIO-4004 if it is unrequested or too long */
  answer(island: string, { fragment, session, shares }: Unmasked): void {
    const asked = this.#asked.get(fragment);
    if (asked?.session !== session || asked.masks !== undefined) return;
    const { context, answers } = asked;
    const place = context.committee.findIndex((site) => context.sites[site]!.island === island);
    const part = Buffer.from(shares, 'base64url');
    const answer = answers.get(place) ?? { bytes: new Uint8Array(asked.answerBytes), length: 0 };
    if (place < 0 || !asked.isCommitteeAsked || part.length === 0 || answer.length + part.length > answer.bytes.length)
      throw new HelioError(
        'HELIO-4004',
        'An island sent unmasking shares that were not requested.',
        'Send only the shares that the unmask request asks for.',
      );
    answer.bytes.set(part, answer.length);
    answer.length += part.length;
    answers.set(place, answer);
    if (answer.length === answer.bytes.length) this.#tryUnmask(asked);
  }

  /** Tries to reconstruct the masks from the secret shares that the committee has returned so far. */
  #tryUnmask(asked: Unmasking): void {
    const { session, fragment, context, contributors, shares } = asked;
    const whole = [...asked.answers].filter(([, { bytes, length }]) => length === bytes.length);
    const answers = new Map(whole.map(([place, { bytes }]) => [place, bytes]));
    const islandOf = ({ site }: Contributor): string => context.sites[site]!.island;
    const commitments = contributors.map((who) => shares.commitmentsOf(islandOf(who)));
    const result = unmask(context, contributors, commitments, answers, random);
    if (result.kind === 'open') {
      asked.masks = result.masks;
      asked.answers.clear();
      shares.clear();
      this.#context.take({ kind: 'unmasked', fragment, session, masks: true });
    } else if (result.kind === 'unfit' && answers.size === context.committee.length) {
      // All committee members have answered and enough are honest, so the contributor's seed or commitment is wrong.
      const culprit = islandOf(contributors[result.contributor]!);
      this.#context.take({ kind: 'offended', island: culprit, reason: 'its mask shares are inconsistent' });
      this.#context.take({ kind: 'unmasked', fragment, session, masks: false });
    }
  }

  /** Reports the share of a sum's updates that were within the adaptive clipping norm. */
  measured(within: number): void {
    this.#context.take({ kind: 'clip-measured', within });
  }

  /** Consumes a fragment's unmasked sum for the merge; undefined if there is none. */
  take(fragment: number): UnmaskedSum | undefined {
    const asked = this.#asked.get(fragment);
    this.#asked.delete(fragment);
    if (asked?.masks === undefined) return undefined;
    const { context, contributors, masks, clipScale } = asked;
    const islands = contributors.map(({ site }) => context.sites[site]!.island);
    return { islands, masks, sites: context.sites.length, clipScale };
  }
}
