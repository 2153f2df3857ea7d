import type { Event } from '../src/coordinator/core/events.ts';
import { maxUpdateNorm } from '../src/coordinator/core/faults/index.ts';
import { islandOf } from '../src/coordinator/core/membership/roster.ts';
import { isConsistent } from '../src/coordinator/core/merge/claims.ts';
import { lateOf } from '../src/coordinator/core/merge/late-updates.ts';
import { has } from '../src/coordinator/core/persistent-map.ts';
import { acceptsUpload, isAwaited } from '../src/coordinator/core/schedule/schedule.ts';
import type { FragmentState, RunSettings, RunState } from '../src/coordinator/core/state.ts';
import type { Butterfly } from '../src/coordinator/features/butterfly/server-exchange.ts';
import type { RelaySums } from '../src/coordinator/features/relay/server-sums.ts';
import type { SecureSums } from '../src/coordinator/features/secagg/server-sums.ts';
import { MAX_VERIFIED_ROUNDS, type OptimizerStateRequests } from '../src/coordinator/features/verification/server.ts';
import { faultOf } from '../src/coordinator/server/fault.ts';
import type { ServerOptions } from '../src/coordinator/server/options.ts';
import type { Peer } from '../src/coordinator/server/peer.ts';
import type { Receipts } from '../src/coordinator/server/receipts.ts';
import type { SubmittedWork } from '../src/coordinator/server/work-checks.ts';
import { maxInnerSteps } from '../src/outer/settings.ts';
import { type Offer, offerHash } from '../src/protocol/butterfly.ts';
import type { Content, EncodedFragment, Transfer } from '../src/protocol/frame.ts';
import { isSignedBy, updateText } from '../src/protocol/identity.ts';
import type { RelayHeldUpdate } from '../src/protocol/relay.ts';
import { workText } from '../src/protocol/work.ts';
import { HelioError } from '../src/util/errors.ts';
import type { EffectRunner } from './effect-runner.ts';

/** Concurrent uploads per island and fragment: a late update, and the currently requested one behind it. */
const MAX_CONCURRENT_UPLOADS = 2;

type Contribution = Content & { readonly kind: 'contribution' };
/** The metadata that an island reports with an update. */
type Claimed = Pick<Contribution, 'fragment' | 'version' | 'round' | 'steps' | 'tokens'>;

export interface ReceiverContext {
  readonly butterfly: Butterfly;
  readonly secureSums: SecureSums;
  readonly askedMoments: OptimizerStateRequests;
  readonly relaySums: RelaySums;
  state(): RunState;
  /** Reports an update as received or rejected. */
  take(peer: Peer, event: Event & { readonly kind: 'contributed' | 'left-out' }): void;
  /** Bans an island whose work failed recomputation. */
  refute(island: string, reason: string): void;
}

/** Accepts updates that are signed and were requested. No other upload may use memory. */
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

  /** The size limit of an upload in bytes. @throws HelioError HELIO-4004 for an unexpected kind or fragment */
  mostBytes(content: Content): number {
    if (content.kind === 'moments') return this.#context.askedMoments.mostBytes;
    if (content.kind === 'reduced') return this.#context.butterfly.mostBytes(content);
    if (content.kind === 'sum') return this.#context.relaySums.mostBytes(content);
    if (content.kind !== 'contribution') throw unexpected(`An island sent a transfer of kind ${content.kind}.`);
    const most = this.#options.aggregation.mostBytes[content.fragment];
    if (most === undefined) throw unexpected(`An island sent an update to the unknown fragment ${content.fragment}.`);
    return most;
  }

  /**
   * Whether to buffer an upload that is starting. An unrequested upload may just be late, so it is skipped without
   * penalty.
   */
  begins(peer: Peer, content: Content): boolean {
    if (content.kind === 'moments') return this.#context.askedMoments.begins(peer);
    if (content.kind === 'sum') return this.#context.relaySums.awaits(peer, content);
    if (peer.name === undefined) return false;
    if (content.kind === 'reduced') return this.#context.butterfly.awaits(peer.name, content);
    if (content.kind !== 'contribution') return false;
    const begun = peer.begun.get(content.fragment) ?? 0;
    if (begun >= MAX_CONCURRENT_UPLOADS) return false;
    if (!acceptsUpload(this.#options.settings, this.#context.state(), { ...content, island: peer.name })) return false;
    peer.begun.set(content.fragment, begun + 1);
    return true;
  }

  /**
   * Handles a complete upload.
   *
   * @throws HelioError HELIO-4004 if it is malformed, HELIO-4008 if its signature is wrong or its values are not finite
   */
  async take(peer: Peer, island: string, transfer: Transfer): Promise<void> {
    const { content, payload, hash } = transfer;
    if (content.kind === 'moments') return this.#context.askedMoments.take(island, transfer);
    if (content.kind === 'reduced') return this.#context.butterfly.add(island, content, transfer);
    if (content.kind === 'sum') return this.#context.relaySums.handIn(peer, content, payload);
    if (content.kind !== 'contribution') throw unexpected(`An island sent a transfer of kind ${content.kind}.`);
    const { fragment } = content;
    const isSecure = this.#options.settings.outer.secureAggregation !== undefined;
    try {
      // A run with secure aggregation never reads or stores an unmasked update.
      if (isSecure !== (content.form === 'masked'))
        throw unexpected(
          `An update arrived ${isSecure ? 'unmasked in a run with' : 'masked in a run without'} secure aggregation.`,
        );
      const { work } = content;
      const signed = await Promise.all([
        isSignedBy(peer.key, updateText(this.#options.run, content, hash), content.signature),
        work === undefined || isSignedBy(peer.key, workText(hash, work), work.signature),
      ]);
      if (signed.includes(false)) throw notSigned();
      await this.#exclusively(peer, fragment, () => this.#keep(peer, island, content, payload, hash));
    } finally {
      peer.begun.set(fragment, peer.begun.get(fragment)! - 1);
    }
  }

  /**
   * Handles an update that a relay holds. The relay reports its norm.
   *
   * @throws HelioError HELIO-4004 if the island has no relay, HELIO-4008 if the signature is wrong
   */
  async takeThrough(
    peer: Peer,
    island: string,
    { length, hash, signature, ...update }: RelayHeldUpdate,
  ): Promise<void> {
    const { relay } = peer;
    if (relay === undefined)
      throw unexpected('An island reported an update at its relay, but it is not connected through one.');
    await this.#takeNotice(peer, island, update, { length, hash, signature }, { relay });
  }

  /**
   * Handles a butterfly offer. The island reports the norm, and its peers verify it.
   *
   * @throws HelioError HELIO-4004 if it differs from the request, HELIO-4008 if the signature is wrong
   */
  async takeOffer(peer: Peer, island: string, offer: Offer): Promise<void> {
    const { chunks, signature, ...update } = offer;
    const length = Math.sqrt(chunks.reduce((sum, { squares }) => sum + squares, 0));
    const said = { length, hash: await offerHash(chunks), signature };
    await this.#takeNotice(peer, island, { ...update, form: 'update' }, said, { isOffered: true }, () => {
      const { stage } = this.#context.state().fragments[offer.fragment]!;
      // The offer is obsolete if the island has since been asked to upload.
      if (stage.kind !== 'pulling' || stage.direct?.includes(island) !== true) return false;
      this.#context.butterfly.keep(island, offer, stage.direct.length);
      return true;
    });
  }

  /** Validates an update whose payload stays elsewhere, like an upload. @param keeps whether it is still wanted */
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
    await this.#exclusively(peer, fragment, async () => {
      const most = await this.#normLimit(peer, island, update);
      if (most === undefined) return;
      const event = { island, fragment, version, round, steps, tokens, length } as const;
      if (length > most)
        return this.#context.take(peer, { kind: 'left-out', ...event, reason: normTooLarge(length, most) });
      if (!keeps()) return;
      const claimed = { steps, tokens, form, codec };
      this.#receipts.handedIn(fragment, island, { key: peer.key, version, round, claimed, hash, signature });
      this.#context.take(peer, { kind: 'contributed', ...event, ...where });
    });
  }

  /** Processes one update per peer and fragment at a time, and drops duplicates that arrive meanwhile. */
  async #exclusively(peer: Peer, fragment: number, work: () => Promise<void>): Promise<void> {
    if (peer.taking.has(fragment)) return;
    peer.taking.add(fragment);
    await work().finally(() => peer.taking.delete(fragment));
  }

  #isAwaited(island: string, { fragment, version, round }: Claimed): boolean {
    return isAwaited(this.#options.settings, this.#context.state(), { island, fragment, version, round });
  }

  /** The norm bound for an update; undefined if the update is not awaited, or was rejected for its token count. */
  async #normLimit(peer: Peer, island: string, update: Claimed): Promise<number | undefined> {
    const { settings, nowMs } = this.#options;
    if (!this.#isAwaited(island, update)) return undefined;
    // A late update may belong to the next merge, so it must not enter the one that is being computed.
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
    return maxUpdateNorm(settings, fragments[fragment]!, islandOf(islands, island)!.paces[fragment]!, claim, nowMs());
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
    const most = await this.#normLimit(peer, island, content);
    if (most === undefined) return;
    const out = (reason: string, length?: number): void =>
      this.#context.take(peer, { kind: 'left-out', island, fragment, round, steps, reason, length });
    const { fragments, islands } = this.#context.state();
    const before = fragments[fragment]!.version;
    const { checks } = this.#options;
    const { invitation } = islandOf(islands, island)!;
    let again: typeof payload | undefined;
    // A newly joined island is pulled with the others, but has no steps to verify.
    if (steps > 0 && checks?.isChecked(invitation) === true) {
      // An honest island on another version may compute different values.
      if (content.work === undefined || peer.isOtherVersion)
        return out("its work is verified by recomputation, which requires the host's version of Heliotrope");
      // A coarser codec could hide false work.
      if (codec !== settings.outer.upCodec)
        return out(`its work is verified, which requires the codec ${settings.outer.upCodec}, not ${codec}`);
      const mostSteps = MAX_VERIFIED_ROUNDS * maxInnerSteps(settings.outer);
      if (steps > mostSteps)
        return out(`its work is verified, which allows at most ${mostSteps} steps per round, not ${steps}`);
      // The original buffer is transferred to the aggregation thread.
      if (checks.picks({ key: peer.key, tokens }, invitation)) again = payload.slice();
    }
    let length: number | undefined;
    try {
      if (form === 'masked') {
        // The update belongs to an earlier sum; the island has also been pulled for the current one.
        if (!this.#context.secureSums.isPart(fragment, island, { version, steps, tokens, hash, signature })) return;
        await aggregation.contributeMasked(fragment, sessionOf(fragments[fragment]!), island, payload);
      } else {
        const measured = await aggregation.contribute(fragment, island, { form, codec, payload }, most);
        if (!measured.kept) return out(normTooLarge(measured.length, most), measured.length);
        ({ length } = measured);
      }
    } catch (error) {
      // A full disk on the coordinator is not the island's fault, and the other updates can still be merged.
      if (faultOf(error) === 'disk') return out(`the coordinator could not store it: ${(error as HelioError).what}`);
      throw error;
    }
    // A merge that was decided meanwhile has dropped all buffered updates except late ones. The island will be pulled
    // again.
    const now = this.#context.state().fragments[fragment]!;
    if (now.version !== before && !has(lateOf(now), island)) return;
    const claimed = { steps, tokens, form, codec };
    this.#receipts.handedIn(fragment, island, { key: peer.key, version, round, claimed, hash, signature });
    if (again !== undefined && form !== 'masked')
      checks!.check(this.#workOf(peer, island, content, { form, codec, payload: again }, hash));
    this.#context.take(peer, { kind: 'contributed', island, fragment, version, round, steps, tokens, length });
  }

  /**
   * Collects the inputs for recomputation. The merge is still pending, so the fragment is the island's starting point.
   */
  #workOf(
    peer: Peer,
    island: string,
    { fragment, version, round, steps, tokens, work }: Contribution,
    update: EncodedFragment,
    hash: string,
  ): SubmittedWork {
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

/** The session ID of a fragment's secure sum. */
const sessionOf = ({ stage }: FragmentState): string => (stage.kind === 'pulling' ? stage.sum!.session : '');

const notSigned = (): HelioError =>
  new HelioError('HELIO-4008', 'An update is not signed by its island.', 'Sign each update for this run.');

const tooManyTokens = (
  { tokensPerStep }: Pick<RunSettings, 'tokensPerStep'>,
  { tokens, steps }: Pick<Contribution, 'tokens' | 'steps'>,
): string => `it claims ${tokens} tokens in ${steps} steps, but a step has at most ${tokensPerStep}`;

const normTooLarge = (length: number, most: number): string =>
  `its norm is ${length.toPrecision(3)}, above the limit of ${most.toPrecision(3)} derived from other islands' updates`;

const unexpected = (what: string): HelioError =>
  new HelioError('HELIO-4004', what, 'Upload only updates that are signed for this run.');
