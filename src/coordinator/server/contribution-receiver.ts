import { mostInnerSteps } from '../../outer/settings.ts';
import { type Offer, offerHash } from '../../protocol/butterfly.ts';
import type { Content, EncodedFragment, Transfer } from '../../protocol/frame.ts';
import { isSignedBy, updateText } from '../../protocol/identity.ts';
import type { HandedInThrough } from '../../protocol/relay.ts';
import { workText } from '../../protocol/work.ts';
import { HelioError } from '../../util/errors.ts';
import { isConsistent, mostLength } from '../claims.ts';
import { isAwaited, mayCome } from '../due.ts';
import type { Event } from '../events.ts';
import { lateOf } from '../late-updates.ts';
import { has } from '../persistent-map.ts';
import { islandOf } from '../roster.ts';
import type { FragmentState, RunSettings, RunState } from '../state.ts';
import type { Butterfly } from './butterfly.ts';
import type { EffectRunner } from './effect-runner.ts';
import { faultOf } from './fault.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';
import type { Receipts } from './receipts.ts';
import type { RelaySums } from './relay-sums.ts';
import type { SecureSums } from './secure-sums.ts';
import { type AskedMoments, type HandedInWork, MOST_ROUNDS } from './work-checks.ts';

/** Transfers of one fragment by one island: behind a late one may be the one that is asked for now. */
const MOST_BEGUN = 2;

type Contribution = Content & { readonly kind: 'contribution' };
/** What an island says of a contribution. */
type Claimed = Pick<Contribution, 'fragment' | 'version' | 'round' | 'steps' | 'tokens'>;

/** What the receiver needs of the server. */
export interface ReceiverContext {
  readonly butterfly: Butterfly;
  readonly secureSums: SecureSums;
  readonly askedMoments: AskedMoments;
  readonly relaySums: RelaySums;
  state(): RunState;
  /** A contribution was received for its merge, or was left out. */
  take(peer: Peer, event: Event & { readonly kind: 'contributed' | 'left-out' }): void;
  /** Its work was computed again, and is false. */
  refute(island: string, reason: string): void;
}

/** Accepts contributions that are signed and were asked for. Nothing else may use memory. */
export class ContributionReceiver {
  readonly #options: ServerOptions;
  readonly #effectRunner: EffectRunner;
  readonly #receipts: Receipts;
  readonly #context: ReceiverContext;

  constructor(options: ServerOptions, effectRunner: EffectRunner, receipts: Receipts, context: ReceiverContext) {
    this.#receipts = receipts;
    this.#options = options;
    this.#effectRunner = effectRunner;
    this.#context = context;
  }

  /** Bytes that a transfer may have. @throws HelioError HELIO-4004 when it is no contribution to a fragment of this run */
  mostBytes(content: Content): number {
    if (content.kind === 'moments') return this.#context.askedMoments.mostBytes;
    if (content.kind === 'reduced') return this.#context.butterfly.mostBytes(content);
    if (content.kind === 'sum') return this.#context.relaySums.mostBytes(content);
    if (content.kind !== 'contribution') throw unwanted(`An island sent a transfer of kind ${content.kind}.`);
    const most = this.#options.aggregation.mostBytes[content.fragment];
    if (most === undefined) throw unwanted(`An island sent a contribution to fragment ${content.fragment}.`);
    return most;
  }

  /**
   * Whether what an island begins to send is awaited of it now. What is not may be late, which is no offence: it is passed over without being kept, and so is
   * all but `MOST_BEGUN` of each fragment.
   */
  begins(peer: Peer, content: Content): boolean {
    if (content.kind === 'moments') return this.#context.askedMoments.begins(peer);
    if (content.kind === 'sum') return this.#context.relaySums.awaits(peer, content);
    if (peer.name === undefined) return false;
    if (content.kind === 'reduced') return this.#context.butterfly.awaits(peer.name, content);
    if (content.kind !== 'contribution') return false;
    const begun = peer.begun.get(content.fragment) ?? 0;
    if (begun >= MOST_BEGUN) return false;
    if (!mayCome(this.#options.settings, this.#context.state(), { ...content, island: peer.name })) return false;
    peer.begun.set(content.fragment, begun + 1);
    return true;
  }

  /** One that {@link begins} said yes to, whole. @throws HelioError HELIO-4004 when it is none, or cannot be read, HELIO-4008 when it is not signed by its island, or not finite */
  async take(peer: Peer, island: string, transfer: Transfer): Promise<void> {
    const { content, payload, hash } = transfer;
    if (content.kind === 'moments') return this.#context.askedMoments.take(island, transfer);
    if (content.kind === 'reduced') return this.#context.butterfly.add(island, content, transfer);
    if (content.kind === 'sum') return this.#context.relaySums.handIn(peer, content, payload);
    if (content.kind !== 'contribution') throw unwanted(`An island sent a transfer of kind ${content.kind}.`);
    const { fragment } = content;
    const isSecure = this.#options.settings.outer.secureAggregation !== undefined;
    try {
      // What came in the clear is neither read nor kept.
      if (isSecure !== (content.form === 'masked'))
        throw unwanted(`A contribution came ${isSecure ? 'in the clear' : 'under masks'}.`);
      const { work } = content;
      const signed = await Promise.all([
        isSignedBy(peer.key, updateText(this.#options.run, content, hash), content.signature),
        work === undefined || isSignedBy(peer.key, workText(hash, work), work.signature),
      ]);
      if (signed.includes(false)) throw notSigned();
      await this.#alone(peer, fragment, () => this.#keep(peer, island, content, payload, hash));
    } finally {
      peer.begun.set(fragment, peer.begun.get(fragment)! - 1);
    }
  }

  /**
   * One that lies at a relay. Its length is the relay's word.
   *
   * @throws HelioError HELIO-4004 when no relay can have it, HELIO-4008 when it is not signed by its island
   */
  async takeThrough(
    peer: Peer,
    island: string,
    { length, hash, signature, ...update }: HandedInThrough,
  ): Promise<void> {
    const { relay } = peer;
    if (relay === undefined) throw unwanted('An island said that a relay has its contribution, and has none.');
    await this.#takeNotice(peer, island, update, { length, hash, signature }, { relay });
  }

  /**
   * One that stays with its island until others ask for its chunks. Its length is the island's word, which the others check.
   *
   * @throws HelioError HELIO-4004 when it is cut otherwise than was asked for, HELIO-4008 when it is not signed by its island
   */
  async takeOffer(peer: Peer, island: string, offer: Offer): Promise<void> {
    const { chunks, signature, ...update } = offer;
    const length = Math.sqrt(chunks.reduce((sum, { squares }) => sum + squares, 0));
    const said = { length, hash: await offerHash(chunks), signature };
    await this.#takeNotice(peer, island, { ...update, form: 'update' }, said, { isOffered: true }, () => {
      const { stage } = this.#context.state().fragments[offer.fragment]!;
      // Of one that is asked to hand it in after all, an offer is late.
      if (stage.kind !== 'pulling' || stage.direct?.includes(island) !== true) return false;
      this.#context.butterfly.keep(island, offer, stage.direct.length);
      return true;
    });
  }

  /** A contribution that does not come here: what its island has signed is checked as if it did. @param keeps whether it is still wanted there */
  async #takeNotice(
    peer: Peer,
    island: string,
    update: Claimed & Pick<Contribution, 'form' | 'codec'>,
    { length, hash, signature }: { readonly length: number; readonly hash: string; readonly signature: string },
    where: { readonly relay: string } | { readonly isOffered: true },
    keeps: () => boolean = () => true,
  ): Promise<void> {
    const { fragment, version, round, steps, tokens, form, codec } = update;
    if (!this.#isAwaited(island, update)) return;
    if (!(await isSignedBy(peer.key, updateText(this.#options.run, update, hash), signature))) throw notSigned();
    await this.#alone(peer, fragment, async () => {
      const most = await this.#mostLength(peer, island, update);
      if (most === undefined) return;
      const event = { island, fragment, version, round, steps, tokens, length } as const;
      if (length > most) return this.#context.take(peer, { kind: 'left-out', ...event, reason: tooLong(length, most) });
      if (!keeps()) return;
      const claimed = { steps, tokens, form, codec };
      this.#receipts.handedIn(fragment, island, { key: peer.key, version, round, claimed, hash, signature });
      this.#context.take(peer, { kind: 'contributed', ...event, ...where });
    });
  }

  /** One of each fragment at a time: what is sent again meanwhile is not kept. */
  async #alone(peer: Peer, fragment: number, work: () => Promise<void>): Promise<void> {
    if (peer.taking.has(fragment)) return;
    peer.taking.add(fragment);
    await work().finally(() => peer.taking.delete(fragment));
  }

  #isAwaited(island: string, { fragment, version, round }: Claimed): boolean {
    return isAwaited(this.#options.settings, this.#context.state(), { island, fragment, version, round });
  }

  /** How long a contribution may be that is awaited, and claims no more than can be; undefined of others, which are late or left out. */
  async #mostLength(peer: Peer, island: string, update: Claimed): Promise<number | undefined> {
    const { settings, nowMs } = this.#options;
    if (!this.#isAwaited(island, update)) return undefined;
    // One that came late may be for the next merge already: it must not get into the one that is being summed up now.
    while (this.#effectRunner.busy) await this.#effectRunner.settled();
    if (!this.#isAwaited(island, update)) return undefined;
    const { fragment, round, steps, tokens } = update;
    const claim = { claimedSteps: steps, claimedTokens: tokens };
    if (!isConsistent(settings, claim)) {
      const reason = tooManyTokens(settings, update);
      this.#context.take(peer, { kind: 'left-out', island, fragment, round, steps, reason });
      return undefined;
    }
    const { fragments, islands } = this.#context.state();
    return mostLength(settings, fragments[fragment]!, islandOf(islands, island)!.paces[fragment]!, claim, nowMs());
  }

  async #keep(
    peer: Peer,
    island: string,
    content: Contribution,
    payload: EncodedFragment['payload'],
    hash: string,
  ): Promise<void> {
    const { fragment, version, round, steps, tokens, form, codec, signature } = content;
    const { settings, aggregation } = this.#options;
    const most = await this.#mostLength(peer, island, content);
    if (most === undefined) return;
    const out = (reason: string, length?: number): void =>
      this.#context.take(peer, { kind: 'left-out', island, fragment, round, steps, reason, length });
    const { fragments, islands } = this.#context.state();
    const before = fragments[fragment]!.version;
    const { checks } = this.#options;
    const { invitation } = islandOf(islands, island)!;
    let again: typeof payload | undefined;
    // One that has just come is asked with the others, and has nothing yet.
    if (steps > 0 && checks?.isChecked(invitation) === true) {
      // Another version may come to other numbers, and that is no lie.
      if (content.work === undefined || peer.isOtherVersion)
        return out("its work is checked, and for that it needs the host's own version of Heliotrope");
      // A coarser one would hide what is false.
      if (codec !== settings.outer.upCodec)
        return out(`its work is checked, and came in ${codec} in place of ${settings.outer.upCodec}`);
      const mostSteps = MOST_ROUNDS * mostInnerSteps(settings.outer);
      if (steps > mostSteps)
        return out(`its work is checked, and ${steps} steps in one round are more than ${mostSteps}`);
      // Whoever adds it up takes the payload as his own.
      if (checks.picks({ key: peer.key, tokens }, invitation)) again = payload.slice();
    }
    let length: number | undefined;
    try {
      if (form === 'masked') {
        // Of an earlier sum: it is asked for this one as well.
        if (!this.#context.secureSums.isPart(fragment, island, { version, steps, tokens, hash, signature })) return;
        await aggregation.contributeMasked(fragment, sessionOf(fragments[fragment]!), island, payload);
      } else {
        const measured = await aggregation.contribute(fragment, island, { form, codec, payload }, most);
        if (!measured.kept) return out(tooLong(measured.length, most), measured.length);
        ({ length } = measured);
      }
    } catch (error) {
      // A disk of ours that is full is no fault of the island's; the others may still be merged.
      if (faultOf(error) === 'disk') return out(`the coordinator could not keep it: ${(error as HelioError).what}`);
      throw error;
    }
    // A merge that was decided meanwhile has cleared what waited for it, but for late updates: others are for the next one that they are asked for, and come again.
    const now = this.#context.state().fragments[fragment]!;
    if (now.version !== before && !has(lateOf(now), island)) return;
    const claimed = { steps, tokens, form, codec };
    this.#receipts.handedIn(fragment, island, { key: peer.key, version, round, claimed, hash, signature });
    if (again !== undefined && form !== 'masked')
      checks!.check(this.#workOf(peer, island, content, { form, codec, payload: again }, hash));
    this.#context.take(peer, { kind: 'contributed', island, fragment, version, round, steps, tokens, length });
  }

  /** The merge that it waits for is not decided yet, so the fragment is still what the island began with. */
  #workOf(
    peer: Peer,
    island: string,
    { fragment, version, round, steps, tokens, work }: Contribution,
    update: EncodedFragment,
    hash: string,
  ): HandedInWork {
    const { aggregation, job } = this.#options;
    const { fragments, islands } = this.#context.state();
    return {
      island,
      key: peer.key,
      device: peer.machine?.device,
      shard: { index: islandOf(islands, island)!.shard % job.islands, count: job.islands },
      parameters: aggregation.whole(fragment),
      version,
      runStep: fragments[fragment]!.runStep,
      round,
      steps,
      tokens,
      update,
      hash,
      work: work!,
      moments: () => this.#context.askedMoments.ask(peer, island, work!.moments),
      refute: (reason) => this.#context.refute(island, reason),
    };
  }
}

/** Of one that is pulled for a secure sum. */
const sessionOf = ({ stage }: FragmentState): string => (stage.kind === 'pulling' ? stage.sum!.session : '');

const notSigned = (): HelioError =>
  new HelioError('HELIO-4008', 'A contribution is not signed by its island.', 'Sign what is sent, for this run.');

const tooManyTokens = (
  { tokensPerStep }: Pick<RunSettings, 'tokensPerStep'>,
  { tokens, steps }: Pick<Contribution, 'tokens' | 'steps'>,
): string => `it claims ${tokens} tokens in ${steps} steps, and a step has ${tokensPerStep} at most`;

const tooLong = (length: number, most: number): string =>
  `its length is ${length.toPrecision(3)}, and by what others handed in ${most.toPrecision(3)} is the most`;

const unwanted = (what: string): HelioError =>
  new HelioError('HELIO-4004', what, 'Islands send contributions, signed for this run.');
