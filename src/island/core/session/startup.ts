import { dataArePrivate } from '../../../data/loading/data-access.ts';
import { fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import { countFragments } from '../../../exchange/outer/shared-momentum.ts';
import type { Transfer } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import type { CoordinatorMessage } from '../../../exchange/protocol/messages.ts';
import { readJob, unitOf } from '../../../exchange/protocol/run-file/job.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { requireCurrentHost } from '../../../exchange/protocol/versions.ts';
import { type Floats, release } from '../../../util/floats.ts';
import { requireSameTerms, type Terms } from '../contract.ts';
import { helloOf, readWelcome } from '../handshake.ts';
import { islandMemoryNeed } from '../memory-need.ts';
import type { IslandEffect, Welcome } from '../state.ts';
import type { Assignment } from '../trainer-interface.ts';
import type { SessionContext } from './context.ts';
import type { SessionHooks } from './feature.ts';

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
  #examples: number | undefined;
  #otherKeyRounds: number | undefined;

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
      const need = islandMemoryNeed(job, undefined, preview.role, platform.pyTorchDevice);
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
  async resume(effect: IslandEffect & { readonly kind: 'resume' }): Promise<void> {
    if (this.#review === undefined || this.#context.state.prepared) return this.#sendResume(effect);
    const connection = this.#connections;
    this.#context.inBackground(async () => {
      await this.#review;
      if (connection === this.#connections) await this.#sendResume(effect);
    });
  }

  async #sendResume({ run, holds }: IslandEffect & { readonly kind: 'resume' }): Promise<void> {
    const { connection } = this.#context;
    const hashes = await Promise.all(holds.map((_, fragment) => contentHash(this.#context.globalBytes(fragment))));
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
    const need = state.prepared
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

  /** @returns the global parameters that training starts from */
  async prepare(welcome: Welcome): Promise<readonly Floats[]> {
    const { run, job, manifest, data: offer, shard, commits } = welcome;
    const { platform, trainer, exchange, counters, given, newest } = this.#context;
    if (platform.contract !== undefined) requireSameTerms(platform.contract, { preparation: given.preparation });
    platform.privacy?.admit(run, job);
    if (job.outer.sampling !== undefined) this.#otherKeyRounds = platform.privacy?.otherKeyRounds(run);
    platform.onJob?.(job, run);
    counters.unit = unitOf(job);
    counters.isAnswering = runKindOf(job).name === 'analytics';
    for (const feature of this.#features) feature.onPrepare?.(welcome);
    const parameters = Array.from({ length: countFragments(job.outer) }, (_, i) => newest[i]!);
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
      parameters,
    );
    await this.#context.longTask(preparing);
    this.#base = null;
    // The number is outside a privacy budget, so it stays here whatever the coordinator asks for.
    const hasBudget = (job.outer.differentialPrivacy ?? job.inner.differentialPrivacy) !== undefined;
    if (job.outer.weightByExamples && !hasBudget) this.#examples = await trainer.countExamples?.();
    await exchange.prepare(fragments, job.outer, parameters);
    return parameters;
  }

  /** Restores the named or latest local checkpoint, if there is one, and reports `prepared`. */
  async restore(checkpoint: string | null): Promise<void> {
    const { trainer, exchange, state, dispatch } = this.#context;
    const versions = state.clocks.map((clock) => clock.version);
    const saved = await trainer.restore(checkpoint, versions);
    try {
      // The host accepts only a codec state that follows from the island's last updates.
      if (saved !== null && this.#commits !== true) await exchange.load(saved.exchange);
    } finally {
      saved?.exchange.residuals.forEach(release);
    }
    const place = await trainer.skipTo(this.#context.state.place);
    const clocks = saved?.clocks ?? null;
    await dispatch({
      kind: 'prepared',
      restored: clocks === null ? null : (checkpoint ?? 'latest'),
      clocks,
      place,
      examples: this.#examples,
      otherKeyRounds: this.#otherKeyRounds,
    });
  }
}
