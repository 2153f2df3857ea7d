import { dataArePrivate } from '../../../data/loading/data-access.ts';
import { fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import type { Transfer } from '../../../exchange/protocol/frame.ts';
import type { CoordinatorMessage } from '../../../exchange/protocol/messages.ts';
import { readJob, unitOf } from '../../../exchange/protocol/run-file/job.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { requireCurrentHost } from '../../../exchange/protocol/versions.ts';
import { requireSameTerms, type Terms } from '../contract.ts';
import { helloOf, readWelcome } from '../handshake.ts';
import { islandMemoryNeed } from '../memory-need.ts';
import type { IslandEffect, Welcome } from '../state.ts';
import type { Assignment } from '../trainer-interface.ts';
import type { SessionContext } from './context.ts';
import type { SessionHooks } from './feature.ts';
import type { ModelSync } from './model-sync.ts';

/** The I/O of joining a run: the handshake, checks of the run's settings, and loading the data, model and checkpoint. */
export class SessionStartup {
  readonly #context: SessionContext;
  readonly #features: readonly SessionHooks[];
  #preparation = '';
  #base: Assignment['base'] = null;
  /** The review of the run, from its first preview on. */
  #review: Promise<void> | undefined;
  #connections = 0;
  /** Whether the trainer was prepared to commit to its steps. */
  #commits: boolean | undefined;

  constructor(context: SessionContext, features: readonly SessionHooks[]) {
    this.#context = context;
    this.#features = features;
  }

  async hello(effect: IslandEffect & { readonly kind: 'hello' }): Promise<void> {
    this.#context.run = effect.run;
    let hello = await helloOf(this.#context.platform, effect.nonce, effect.run);
    for (const feature of this.#features) hello = { ...hello, ...(await feature.helloFields?.(effect)) };
    const capabilities = hello.capabilities.filter((name) => name !== 'step-checks' || this.#commits !== false);
    this.#context.connection.send({ ...hello, capabilities });
  }

  /** Starts to check that this island can build and fit the model, if the host describes it. */
  admitted({ preview, capabilities }: CoordinatorMessage & { readonly kind: 'admitted' }): void {
    const { platform, state } = this.#context;
    requireCurrentHost(capabilities);
    if (preview === undefined || state.prepared || this.#review !== undefined) return;
    const { job } = readJob(preview.job);
    if (platform.contract !== undefined) requireSameTerms(platform.contract, { job: job as unknown as Terms['job'] });
    const review = Promise.resolve(platform.review?.({ job, role: preview.role })).then(async () => {
      const need = platform.requireMemory && islandMemoryNeed(job, undefined, preview.role, platform.pyTorchDevice);
      if (need !== undefined) platform.requireMemory?.(need);
      if (preview.base !== undefined) await platform.fetchBase?.(preview.base);
    });
    this.#review = review;
    this.#context.inBackground(() => review);
  }

  connectionChanged(): void {
    this.#connections++;
  }

  /** The host answers `resume` with the model, so it waits for the review. An install or download may outlast the connection. */
  async resume(effect: IslandEffect & { readonly kind: 'resume' }, sync: ModelSync): Promise<void> {
    if (this.#review === undefined || this.#context.state.prepared) return this.#sendResume(effect, sync);
    const connection = this.#connections;
    this.#context.inBackground(async () => {
      await this.#review;
      if (connection === this.#connections) await this.#sendResume(effect, sync);
    });
  }

  async #sendResume({ run, holds }: IslandEffect & { readonly kind: 'resume' }, sync: ModelSync): Promise<void> {
    const { connection } = this.#context;
    const hashes = await Promise.all(holds.map((_, fragment) => sync.hashOf(fragment)));
    const hashed = holds.map((held, fragment) => ({ ...held, hash: hashes[fragment]! }));
    connection.send({ kind: 'resume', run, holds: hashed, beginnings: connection.beginnings });
  }

  /** Parses the welcome message, and refuses a run that this island cannot join before the model is downloaded. */
  welcome(message: CoordinatorMessage & { readonly kind: 'welcome' }): Welcome {
    const { platform, trainer, state, given } = this.#context;
    const { welcome, unknown } = readWelcome(message);
    const { run, hostKey, job } = welcome;
    if (platform.contract !== undefined)
      requireSameTerms(platform.contract, { run, hostKey, job: job as unknown as Terms['job'] });
    platform.privacy?.requireAccountable(job);
    if (welcome.data.kind === 'private' && platform.data.kind === 'delivered') throw dataArePrivate();
    const need =
      state.prepared || platform.requireMemory === undefined
        ? undefined
        : islandMemoryNeed(job, fragmentsIn(welcome.manifest), welcome.role, platform.pyTorchDevice);
    if (need !== undefined) platform.requireMemory?.(need);
    if (unknown.length > 0)
      platform.say(`ignoring run settings that this version of Heliotrope does not know: ${unknown.join(', ')}`);
    if (state.prepared) this.#context.inBackground(async () => trainer.renewData?.(welcome.data));
    for (const feature of this.#features) feature.onWelcome?.(welcome);
    this.#context.hostKey = hostKey;
    given.job = JSON.stringify(message.job);
    return welcome;
  }

  /** Stores the preprocessing or the base model until {@link prepare} needs it. */
  store(kind: 'preparation' | 'base', { payload, hash, sink }: Transfer): void {
    if (kind === 'preparation') this.#preparation = new TextDecoder().decode(payload);
    else this.#base = sink?.file === undefined ? payload : { file: sink.file };
    this.#context.given[kind] = hash;
  }

  /** Loads the data, the model and the named or latest local checkpoint, and reports `prepared`. */
  async prepare(welcome: Welcome, sync: ModelSync): Promise<void> {
    const { run, job, manifest, data: offer, shard, commits } = welcome;
    const { platform, trainer, counters, given, newest } = this.#context;
    if (platform.contract !== undefined) requireSameTerms(platform.contract, { preparation: given.preparation });
    platform.privacy?.admit(run, job);
    const otherKeyRounds = job.outer.sampling === undefined ? undefined : platform.privacy?.otherKeyRounds(run);
    platform.onJob?.(job, run);
    counters.unit = unitOf(job);
    counters.isAnswering = runKindOf(job).name === 'analytics';
    for (const feature of this.#features) feature.onPrepare?.(welcome);
    const fragments = fragmentsIn(manifest);
    this.#commits = commits === true;
    const preparing = trainer.prepare(
      {
        run,
        job,
        fragments,
        island: platform.name,
        data: { access: platform.data, offer, shard, evaluates: platform.evaluates },
        preparation: this.#preparation,
        base: this.#base,
        threads: platform.threads,
        device: platform.engine.device,
        stateFolder: platform.stateFolder(run),
        commits: commits === true,
        role: welcome.role,
      },
      [...newest],
    );
    await this.#context.longTask(preparing);
    this.#base = null;
    // The number is outside a privacy budget, so it stays here whatever the coordinator asks for.
    const hasBudget = (job.outer.differentialPrivacy ?? job.inner.differentialPrivacy) !== undefined;
    const examples = job.outer.weightByExamples && !hasBudget ? await trainer.countExamples?.() : undefined;
    await sync.begin(fragments);
    // The host accepts only a codec state that follows from the island's last updates.
    const clocks = await sync.restore(welcome.restore, commits !== true);
    const place = await trainer.skipTo(this.#context.state.place);
    const restored = clocks === null ? null : (welcome.restore ?? 'latest');
    await this.#context.dispatch({ kind: 'prepared', restored, clocks, place, examples, otherKeyRounds });
  }
}
