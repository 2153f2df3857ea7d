import type { Content, Transfer } from '../../exchange/protocol/frame.ts';
import { isSignedBy, updateText } from '../../exchange/protocol/identity.ts';
import { HelioError } from '../../util/errors.ts';
import type { UpdateNorm } from '../aggregation/aggregation.ts';
import type { Event } from '../core/events.ts';
import { maxUpdateNorm } from '../core/faults/index.ts';
import { islandOf } from '../core/membership/roster.ts';
import { isConsistent } from '../core/merge/claims.ts';
import { lateOf } from '../core/merge/late-updates.ts';
import { has } from '../core/persistent-map.ts';
import { acceptsUpload, isAwaited } from '../core/schedule/schedule.ts';
import type { RunSettings, RunState } from '../core/state.ts';
import type { EffectExecutor } from './effect-executor.ts';
import { faultOf } from './fault.ts';
import { firstFeatureResult, type ServerFeature, type UpdateHeader, type UploadHandler } from './feature.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';
import type { Receipts } from './receipts.ts';

/** Concurrent uploads per island and fragment: a late update, and the currently requested one behind it. */
const MAX_CONCURRENT_UPLOADS = 2;

/** The metadata that an island reports with an update. */
type Claimed = Pick<UpdateHeader, 'fragment' | 'version' | 'round' | 'steps' | 'tokens'>;

/** A masked update has no norm. */
type Kept = Pick<UpdateNorm, 'kept'> & Partial<UpdateNorm>;
type Keep = (maxNorm: number) => Promise<UpdateNorm | undefined>;

export interface UpdateReceiverContext {
  features(): readonly ServerFeature[];
  state(): RunState;
  /** Reports an update as received or rejected. */
  take(peer: Peer, event: Event & { readonly kind: 'contributed' | 'left-out' }): void;
}

/** Accepts updates that are signed and were requested. No other upload may use memory. */
export class UpdateReceiver {
  readonly #options: ServerOptions;
  readonly #effects: EffectExecutor;
  readonly #receipts: Receipts;
  readonly #context: UpdateReceiverContext;

  constructor(options: ServerOptions, effects: EffectExecutor, receipts: Receipts, context: UpdateReceiverContext) {
    this.#receipts = receipts;
    this.#options = options;
    this.#effects = effects;
    this.#context = context;
  }

  /** The size limit of an upload in bytes. @throws HelioError HELIO-4004 for an unexpected kind or fragment */
  maxBytes(content: Content): number {
    if (content.kind !== 'contribution') return this.#handlerOf(content).maxBytes(content);
    const limit = this.#options.aggregation.mostBytes[content.fragment];
    if (limit === undefined) throw unexpected(`An island sent an update to the unknown fragment ${content.fragment}.`);
    return limit;
  }

  /** Whether to buffer a starting upload. An unrequested one may just be late, so it is skipped without penalty. */
  accepts(peer: Peer, content: Content): boolean {
    if (content.kind !== 'contribution') return this.#handlerOf(content).accepts(peer, content);
    if (peer.name === undefined) return false;
    const begun = peer.begun.get(content.fragment) ?? 0;
    if (begun >= MAX_CONCURRENT_UPLOADS) return false;
    if (!acceptsUpload(this.#options.settings, this.#context.state(), { ...content, island: peer.name })) return false;
    peer.begun.set(content.fragment, begun + 1);
    return true;
  }

  /** @throws HelioError HELIO-4004 if the upload is malformed, HELIO-4008 if badly signed or not finite */
  async receive(peer: Peer, island: string, transfer: Transfer): Promise<void> {
    const { content, hash } = transfer;
    if (content.kind !== 'contribution') return this.#handlerOf(content).receive(peer, island, content, transfer);
    const { fragment } = content;
    const isSecure = this.#options.settings.outer.secureAggregation !== undefined;
    try {
      // A run with secure aggregation never reads or stores an unmasked update.
      if (isSecure !== (content.form === 'masked'))
        throw unexpected(
          `An update arrived ${isSecure ? 'unmasked in a run with' : 'masked in a run without'} secure aggregation.`,
        );
      if (!(await isSignedBy(peer.key, updateText(this.#options.run, content, hash), content.signature)))
        throw notSigned();
      await this.#exclusively(peer, fragment, () => this.#store(peer, island, content, transfer));
    } finally {
      peer.begun.set(fragment, peer.begun.get(fragment)! - 1);
    }
  }

  /**
   * Handles an update whose slices the merge workers have validated.
   *
   * @param complete makes it a pending update, unless its norm is above the limit; undefined if it was dropped
   * @throws HelioError HELIO-4008 if its signature is wrong
   */
  async receiveSliced(peer: Peer, island: string, update: UpdateHeader, hash: string, complete: Keep): Promise<void> {
    await this.#exclusively(peer, update.fragment, async () => {
      if (!(await isSignedBy(peer.key, updateText(this.#options.run, update, hash), update.signature)))
        throw notSigned();
      const limit = await this.#normLimit(peer, island, update);
      if (limit !== undefined) await this.#accept(peer, island, update, hash, () => complete(limit), limit);
    });
  }

  /**
   * A full disk on the coordinator is not the island's fault, and the other updates can still be merged.
   * @returns whether the error is of that kind, and the update was left out
   */
  leaveOutIfUnstored(peer: Peer, island: string, update: Claimed, error: unknown): boolean {
    if (faultOf(error) !== 'disk') return false;
    this.#leaveOut(peer, island, update, `the coordinator could not store it: ${(error as HelioError).what}`);
    return true;
  }

  /**
   * Handles an update whose payload stays elsewhere. It is validated like an upload, but its norm is as reported.
   *
   * @param isWanted called after validation; false drops the update
   * @throws HelioError HELIO-4008 if its signature is wrong
   */
  async receiveNotice(
    peer: Peer,
    island: string,
    update: Claimed & Pick<UpdateHeader, 'form' | 'codec'>,
    { length, hash, signature }: { readonly length: number; readonly hash: string; readonly signature: string },
    where: { readonly relay: string } | { readonly isOffered: true },
    isWanted: () => boolean = () => true,
  ): Promise<void> {
    const { fragment, version, round, steps, tokens, form, codec } = update;
    if (!this.#isAwaited(island, update)) return;
    if (!(await isSignedBy(peer.key, updateText(this.#options.run, update, hash), signature))) throw notSigned();
    await this.#exclusively(peer, fragment, async () => {
      const limit = await this.#normLimit(peer, island, update);
      if (limit === undefined) return;
      const event = { island, fragment, version, round, steps, tokens, length } as const;
      if (length > limit)
        return this.#context.take(peer, { kind: 'left-out', ...event, reason: normTooLarge(length, limit) });
      if (!isWanted()) return;
      const claimed = { steps, tokens, form, codec };
      this.#receipts.handedIn(fragment, island, { key: peer.key, version, round, claimed, hash, signature });
      this.#context.take(peer, { kind: 'contributed', ...event, ...where });
    });
  }

  #handlerOf({ kind }: Content): UploadHandler<Content> {
    const handler = firstFeatureResult(this.#context.features(), ({ uploads }) => uploads?.[kind]);
    if (handler === undefined) throw unexpected(`An island sent a transfer of kind ${kind}.`);
    return handler as UploadHandler<Content>;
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
    // Waits for any running merge, because a late update may belong to the next merge and must not enter this one.
    while (this.#effects.busy) await this.#effects.settled();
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

  /** Lets features inspect a whole update, and passes it to the merge workers. */
  async #store(peer: Peer, island: string, content: UpdateHeader, transfer: Transfer): Promise<void> {
    const { payload, hash } = transfer;
    const { fragment, form, codec } = content;
    const limit = await this.#normLimit(peer, island, content);
    if (limit === undefined) return;
    const features = this.#context.features();
    const verdict = firstFeatureResult(features, (feature) => feature.inspectUpdate?.(peer, island, content, transfer));
    if (typeof verdict === 'string') return this.#leaveOut(peer, island, content, verdict);
    const keep = async (): Promise<Kept | undefined> => {
      if (form !== 'masked')
        return this.#options.aggregation.contribute(fragment, island, { form, codec, payload }, limit);
      const isKept = await firstFeatureResult(features, (feature) => feature.storeMasked?.(island, content, transfer));
      return isKept === true ? { kept: true } : undefined;
    };
    await this.#accept(peer, island, content, hash, keep, limit, verdict);
  }

  /**
   * Has an update stored, and reports it to the state machine.
   *
   * @param keep stores it; resolves with undefined if it is obsolete
   * @param accepted called before the update is reported
   */
  async #accept(
    peer: Peer,
    island: string,
    update: UpdateHeader,
    hash: string,
    keep: () => Promise<Kept | undefined>,
    limit: number,
    accepted?: () => void,
  ): Promise<void> {
    const { fragment, version, round, steps, tokens, form, codec, signature } = update;
    const before = this.#context.state().fragments[fragment]!.version;
    const measured = await keep().catch((error: unknown) => {
      if (!this.leaveOutIfUnstored(peer, island, update, error)) throw error;
    });
    if (measured === undefined) return;
    const { length, kept } = measured;
    if (!kept) return this.#leaveOut(peer, island, update, normTooLarge(length!, limit), length);
    // After a rollback has closed the connection, the weights are no longer those that the update refers to.
    if (peer.stage === 'refused') return;
    // A merge that was decided meanwhile has dropped all buffered updates except late ones. The island will be pulled
    // again.
    const now = this.#context.state().fragments[fragment]!;
    if (now.version !== before && !has(lateOf(now), island)) return;
    const claimed = { steps, tokens, form, codec };
    this.#receipts.handedIn(fragment, island, { key: peer.key, version, round, claimed, hash, signature });
    accepted?.();
    this.#context.take(peer, { kind: 'contributed', island, fragment, version, round, steps, tokens, length });
  }

  #leaveOut(peer: Peer, island: string, { fragment, round, steps }: Claimed, reason: string, length?: number): void {
    this.#context.take(peer, { kind: 'left-out', island, fragment, round, steps, reason, length });
  }
}

const notSigned = (): HelioError =>
  new HelioError('HELIO-4008', 'An update is not signed by its island.', 'Sign each update for this run.');

const tooManyTokens = (
  { tokensPerStep }: Pick<RunSettings, 'tokensPerStep'>,
  { tokens, steps }: Pick<UpdateHeader, 'tokens' | 'steps'>,
): string => `it claims ${tokens} tokens in ${steps} steps, but a step has at most ${tokensPerStep}`;

const normTooLarge = (length: number, limit: number): string =>
  `its norm is ${length.toPrecision(3)}, above the limit of ${limit.toPrecision(3)} derived from other islands' updates`;

const unexpected = (what: string): HelioError =>
  new HelioError('HELIO-4004', what, 'Upload only updates that are signed for this run.');
