/**
 * The island of a Python training loop: `heliotrope.join`, or `heliotrope-island`. Node decides, and Python moves
 * tensors. The session is that of a full island, with these parts:
 *
 * - `loop-channel.ts`, `messages.ts`: the frames between the two processes
 * - `loop-trainer.ts`: grants steps, and calls the loop between them
 * - `whole-loop-trainer.ts`: passes whole fragments through this process
 * - `owner-sync.ts`, `slice-owners.ts`: leave the slices of a large model with the ranks instead
 * - `batch-reader.ts`: the data of `heliotrope-island`
 * - `model-offer.ts`: uploads the model of a run's first island
 * - `disclosure.ts`: what the site may send
 */

import { fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import { canSlice } from '../../../exchange/outer/slices.ts';
import { PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import type { Manifest } from '../../../exchange/protocol/manifest.ts';
import type { CoordinatorMessage } from '../../../exchange/protocol/messages.ts';
import { MODEL_AWAITED } from '../../../exchange/protocol/refusal.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import type { Capability } from '../../../exchange/protocol/versions.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Thread } from '../../../util/remote-calls.ts';
import { readWelcome } from '../../core/handshake.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { Welcome } from '../../core/state.ts';
import type { TrainingLoop } from '../../core/training-loop.ts';
import { malformedMessage } from '../../core/transition.ts';
import type { BeginLoop } from '../../runtime.ts';
import type { ReconnectingConnection } from '../../transport/reconnecting-connection.ts';
import type { SliceSession } from '../../transport/slice-session.ts';
import { LoopTrainer } from './loop-trainer.ts';
import type { LoopOptions } from './messages.ts';
import { ModelOffer, type ModelOfferOptions } from './model-offer.ts';
import { OwnerSync } from './owner-sync.ts';
import { SliceOwners } from './slice-owners.ts';
import { WholeLoopTrainer } from './whole-loop-trainer.ts';

type WelcomeMessage = CoordinatorMessage & { readonly kind: 'welcome' };

/** These change how a step is computed, or need the optimizer's state. */
const NOT_IN_LOOPS: readonly Capability[] = ['rl', 'hand-over', 'warm-start', 'step-checks', 'published-base'];
/** These need the data or the model that the island itself has. */
const NOT_IN_OWN_LOOPS: readonly Capability[] = ['holds-out', 'classifiers'];
const WHOLE_FRAGMENTS_ONLY: readonly Capability[] = ['regional', 'gather'];

/** What `runIsland` has opened. */
export interface IslandParts {
  readonly connection: ReconnectingConnection;
  readonly slices: SliceSession;
  /** The training thread, which reads the data. Undefined for a loop with its own model. */
  readonly thread: Thread | undefined;
}

export class PythonLoop implements TrainingLoop {
  readonly options: LoopOptions;
  readonly #shared: ModelOfferOptions;
  /** Until the run is known to have its model. */
  #offer: ModelOffer | undefined;
  #island: IslandParts | undefined;
  /** The manifest of the first welcome, and the ranks' owners if it has slices. Both hold for the whole run. */
  #manifest: Manifest | undefined;
  #owners: SliceOwners | undefined;

  constructor(options: LoopOptions, shared: ModelOfferOptions) {
    this.options = options;
    this.#shared = shared;
    this.#offer = options.hasOwnModel ? new ModelOffer(shared) : undefined;
  }

  get hasOwnModel(): boolean {
    return this.options.hasOwnModel;
  }

  get addsNoise(): boolean {
    return this.options.addsNoise;
  }

  get hidesLosses(): boolean {
    return this.#shared.disclosure.isNoisy;
  }

  supports(capability: Capability): boolean {
    const lacking = [NOT_IN_LOOPS, this.hasOwnModel ? NOT_IN_OWN_LOOPS : [], this.#owners ? WHOLE_FRAGMENTS_ONLY : []];
    return !lacking.flat().includes(capability);
  }

  attach(island: IslandParts): void {
    this.#island = island;
  }

  /** Checks, before the base is downloaded, that the loop can build and fit the model. */
  async review(job: Job): Promise<void> {
    requireSupported(job, this.hasOwnModel);
    if (!this.hasOwnModel) await this.#shared.channel.call('review', job);
  }

  /** Called as soon as a welcome arrives, because the downloads that follow it depend on who holds the slices. */
  onWelcome(message: WelcomeMessage): void {
    // The session reports an invalid message.
    const manifest = this.#manifest ? undefined : orUndefined(() => readWelcome(message).welcome.manifest);
    this.#manifest ??= manifest;
    if (manifest?.sliceElements === undefined) return;
    this.#owners = new SliceOwners(this.#shared.channel, manifest, this.options.ranks);
    this.#island!.slices.holders = this.#owners;
  }

  async intercepts(message: CoordinatorMessage): Promise<boolean> {
    if (message.kind === 'welcome') this.#check(readWelcome(message).welcome);
    const isAwaited = message.kind === 'refused' && message.code === MODEL_AWAITED;
    if (message.kind === 'challenge' && message.run !== undefined)
      this.#shared.disclosure.requireMasks(message.secure === true);
    if (!isAwaited && !(message.kind === 'challenge' && message.model === 'external')) return false;
    if (!this.hasOwnModel) throw needsOwnLoop();
    const connectsAgain = await this.#offer?.offer(this.#island!.connection, isAwaited);
    if (connectsAgain === false) this.#offer = undefined;
    return connectsAgain === true;
  }

  #check({ run, job, manifest }: Welcome): void {
    this.#offer = undefined;
    requireSupported(job, this.hasOwnModel);
    const { tensors, sliceElements } = this.#manifest!;
    const isSlicedAlike = this.#owners === undefined || (manifest.sliceElements ?? sliceElements) === sliceElements;
    if (!isSlicedAlike || JSON.stringify(manifest.tensors) !== JSON.stringify(tensors))
      throw new HelioError('HELIO-4006', "The run's tensors have changed since this island joined.", 'Join again.');
    // A fragment's hash is combined from its owners' pieces.
    if (this.#owners && ((4 * sliceElements!) % PIECE_BYTES !== 0 || !canSlice(job.outer, fragmentsIn(manifest))))
      throw malformedMessage(`asked for slices of ${sliceElements} values in a run that cannot have them`);
    this.#shared.disclosure.welcomed(run, job, manifest);
  }

  begin({ job, manifest }: Welcome, context: SessionContext): ReturnType<BeginLoop> {
    const { channel, disclosure, say } = this.#shared;
    context.inBackground(() => channel.failure);
    // The training thread answers a query, and the loop only waits.
    if (runKindOf(job).name === 'analytics') return { trainer: context.trainer };
    const parts = { channel, disclosure, say, job, manifest, options: this.options, batches: this.#island!.thread };
    if (this.#owners === undefined) return { trainer: new WholeLoopTrainer(parts) };
    const trainer = new LoopTrainer(parts);
    const sync = new OwnerSync(context, this.#owners, trainer);
    sync.open(job.outer);
    return { trainer, sync };
  }
}

/** @throws HelioError HELIO-4006 */
function requireSupported(job: Job, hasOwnModel: boolean): void {
  const [setting] =
    Object.entries({
      'outer.strategy scaffold': job.outer.strategy === 'scaffold',
      'outer.shareMomentumEvery': job.outer.shareMomentumEvery !== undefined,
      'model.personal': job.model.personal !== undefined,
      'inner.differentialPrivacy': job.inner.differentialPrivacy !== undefined,
      analytics: hasOwnModel && runKindOf(job).name === 'analytics',
    }).find(([, isSet]) => isSet) ?? [];
  if (setting === undefined) return;
  throw new HelioError(
    'HELIO-4006',
    `The run sets ${setting}, which Python training loops do not support.`,
    'Join with a full island instead: heliotrope join LINK.',
  );
}

const needsOwnLoop = (): HelioError =>
  new HelioError(
    'HELIO-4006',
    'This run trains a user-defined model (architecture: external), which the built-in trainer cannot build.',
    'Join it from your own training loop: `with heliotrope.join(link, model, optimizer):`.',
  );
