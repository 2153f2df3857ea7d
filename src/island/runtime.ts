import { fragmentsIn } from '../outer/fragments.ts';
import { innerStepsAt } from '../outer/settings.ts';
import { countFragments } from '../outer/shared-momentum.ts';
import { decodeFloats, type EncodedFragment } from '../protocol/frame.ts';
import { contentHash } from '../protocol/hash.ts';
import type { CoordinatorMessage, IslandMessage } from '../protocol/messages.ts';
import { holdsOutOwn, unitOf } from '../protocol/run-file/job.ts';
import { requireSameTerms, type Terms } from './core/contract.ts';
import { dataArePrivate } from './core/data-access.ts';
import { helloOf, readWelcome } from './core/handshake.ts';
import { islandMemoryNeed } from './core/memory-need.ts';
import type { CoordinatorConnection, Incoming, IslandHost, Span } from './core/platform.ts';
import { isNews } from './core/rounds.ts';
import { Counters } from './core/session/counters.ts';
import { ConnectionInbox, LeftAtWork } from './core/session/inbox.ts';
import { Outbox, type Outgoing, type Round } from './core/session/outbox.ts';
import {
  type IslandEffect,
  type IslandEvent,
  type IslandState,
  type Keep,
  type Merged,
  newIsland,
  type Told,
  type Welcome,
} from './core/state.ts';
import { activity, isWanted, reactIsland } from './core/state-machine.ts';
import type { Assignment, IslandExchange, IslandTrainer, Kept } from './core/trainer-interface.ts';
import { BooksReporter } from './features/energy/energy-reporter.ts';
import { RuleKeeper } from './features/energy/owner-rules.ts';
import { RegionAverages } from './features/relay/feature.ts';
import { modelText, SecureSite } from './features/secagg/client.ts';
import { exchangeBytesOf } from './features/slow-links/feature.ts';
import { keepReceipt } from './features/verification/feature.ts';

const bytesOf = ({ buffer, byteOffset, byteLength }: Float32Array): Uint8Array =>
  new Uint8Array(buffer, byteOffset, byteLength);

/** Whether global parameters are only to be measured. */
const trainsOn = (keep: Keep): boolean => keep.kind === 'share' && keep.share === 1;

type Contribute = IslandEffect & { readonly kind: 'contribute' };

const keyOf = ({ fragment, version }: Pick<Merged, 'fragment' | 'version'>): string => `${fragment}:${version}`;

export type Ending = 'finished' | 'interrupted' | 'failed';

/** Longest single wait: the heartbeat runs beside it. */
const IDLE_MS = 1_000;

/** Does what the island's machine decides, with a real trainer and a real connection, until the run is over. */
export class IslandSession {
  readonly #host: IslandHost;
  readonly #connection: CoordinatorConnection;
  readonly #inbox: ConnectionInbox;
  readonly #trainer: IslandTrainer;
  readonly #exchange: IslandExchange;
  #state: IslandState = newIsland;
  /** Global parameters of each fragment, as the machine has them in `newest`. */
  readonly #newest: Float32Array[] = [];
  /** Where that will be wanted: where it was with each fragment when it last handed in, and the global parameters that it has trained from since. */
  readonly #handedIn: Float32Array[] = [];
  readonly #received: Float32Array[] = [];
  #preparation = '';
  /** Hashes of what it was sent beside the model. */
  readonly #given = { job: '', preparation: '', base: '' };
  #base: Assignment['base'] = null;
  readonly #outbox: Outbox;
  readonly #region: RegionAverages;
  readonly #secureSite: SecureSite;
  #hostKey = '';
  /** Payloads of merged fragments that the machine is to be asked about, by fragment and version. */
  readonly #payloads = new Map<string, EncodedFragment['payload']>();
  /** Merged fragments that are open and wait for the end of the step. */
  readonly #opened: { readonly content: Merged; readonly parameters: Float32Array }[] = [];
  /** The first error of what goes on while the trainer computes. */
  #fault: { readonly error: unknown } | undefined;
  #ending: Ending | undefined;
  readonly #counters: Counters;
  readonly #rules: RuleKeeper | undefined;
  readonly #books: BooksReporter | undefined;
  /** Whether what it measures the model on is its own: then it is all of that. */
  #holdsOutOwn = false;
  /** Whether the run plans when its islands take power from the grid: others are told nothing of a home. */
  #runPlans = false;
  #resultOf: string | undefined;

  constructor(host: IslandHost, connection: CoordinatorConnection, trainer: IslandTrainer, exchange: IslandExchange) {
    this.#host = host;
    this.#connection = connection;
    this.#inbox = new ConnectionInbox(connection);
    this.#trainer = trainer;
    this.#exchange = exchange;
    this.#outbox = new Outbox(host.identity);
    this.#region = new RegionAverages(exchange, () => connection.wake());
    this.#secureSite = new SecureSite(host.name, host.identity);
    this.#counters = new Counters(host);
    if (host.rules !== undefined) this.#rules = new RuleKeeper(host.rules, connection, () => host.nowMs());
    if (host.books !== undefined) this.#books = new BooksReporter(host.books, (message) => this.#tell(message));
  }

  /** Whether it has the model and its data. */
  get isPrepared(): boolean {
    return this.#state.prepared;
  }

  /** Whether the run goes on, as far as it knows. */
  get isTraining(): boolean {
    return this.#state.training;
  }

  /** Whether it only answers a question, and trains nothing. */
  get isAsked(): boolean {
    return this.#state.work?.outer.secureAggregation?.whole === true;
  }

  /** The run whose host has agreed to a download of its result; undefined when it has not. */
  get resultOf(): string | undefined {
    return this.#resultOf;
  }

  /** The bytes of a fragment as it was merged, float32; undefined where it has another version. */
  globalOf(fragment: number, version: number): Uint8Array | undefined {
    const own = this.#newest[fragment];
    return own !== undefined && this.#state.newest[fragment]?.version === version ? bytesOf(own) : undefined;
  }

  /** What it has done since it was started. */
  get work(): Counters['work'] {
    return this.#counters.work;
  }

  /** Says goodbye, whatever it is doing, and ends the connection. */
  leave(reason: string): void {
    this.#books?.leaves();
    this.#connection.send({ kind: 'leaving', reason });
    this.#connection.close();
    this.#inbox.leave();
  }

  /**
   * Runs until the coordinator says stop, or the connection is closed from this side.
   *
   * @throws HelioError when the coordinator refuses the island or stays away, or its own part cannot be done
   */
  async run(): Promise<Ending> {
    try {
      return await this.#untilOver();
    } catch (error) {
      if (error instanceof LeftAtWork) return 'interrupted';
      throw error;
    }
  }

  async #untilOver(): Promise<Ending> {
    for (;;) {
      await this.#keepToRules();
      await this.#takeOpened();
      if (this.#ending !== undefined) return this.#ending;
      const pauseMs = this.#rules?.pauseMs ?? 0;
      const waitMs = this.#waitMs(pauseMs);
      const [seconds, item] = await this.#timed('wait', () => this.#inbox.next(waitMs));
      // What its owner's rules cost is no waiting for the run.
      if (this.#state.training && this.#state.rest === null && waitMs !== pauseMs)
        this.#counters.took('waitS', seconds);
      if (item === null) return 'interrupted';
      if (item !== 'timeout') await this.#handle(item);
      else if (waitMs === 0) await this.#step();
    }
  }

  /** Work that may take minutes: the handshake of a new connection is answered during it. */
  #meanwhile<T>(work: Promise<T>): Promise<T> {
    return this.#inbox.during(work, (item) => this.#handle(item));
  }

  /** 0 when there is a step to take; otherwise how long to wait for the next message. */
  #waitMs(pauseMs: number): number {
    const nowMs = this.#host.nowMs();
    const next = activity(this.#state, nowMs);
    this.#state = next.state;
    if (next.activity.kind === 'step') return Math.min(IDLE_MS, pauseMs);
    return Math.max(1, Math.min(IDLE_MS, next.activity.untilMs - nowMs));
  }

  async #keepToRules(): Promise<void> {
    if (this.#rules === undefined) return;
    const rest = this.#rules.news(this.#state);
    if (rest !== undefined) {
      this.#report();
      if (rest !== null) this.#books?.rests(rest);
      await this.#dispatch({ kind: 'ruled', rest });
    }
    this.#rules.keepTo(this.#state);
    const forecast = this.#runPlans ? this.#rules.forecast(this.#state, this.#counters.tokensPerS) : undefined;
    if (forecast !== undefined) this.#tell({ kind: 'forecast', forecast });
  }

  async #step(): Promise<void> {
    const [seconds, result] = await this.#timed('step', () => this.#meanwhile(this.#trainer.step()));
    if (result === null) return this.#counters.took('waitS', seconds);
    this.#counters.stepped(seconds, result);
    this.#rules?.stepped(result.tokens, 1000 * seconds);
    this.#books?.trained(result.tokens);
    await this.#dispatch({ kind: 'stepped', tokens: result.tokens, stepMs: 1000 * seconds });
    if (this.#counters.isReportDue) this.#report();
  }

  async #handle(item: Incoming): Promise<void> {
    if (item.kind === 'told') return this.#dispatch({ kind: 'told', message: this.#read(item.message) });
    if (item.kind !== 'received') return this.#dispatch(item);
    const { content, payload, hash, sink, sinceMs } = item;
    switch (content.kind) {
      case 'preparation':
        this.#preparation = new TextDecoder().decode(payload);
        this.#given.preparation = hash;
        break;
      case 'base':
        this.#base = sink?.file === undefined ? payload : { file: sink.file };
        this.#given.base = hash;
        break;
      case 'global':
        if (isWanted(this.#state, content)) this.#newest[content.fragment] = decodeFloats(payload);
        break;
      case 'merged':
        this.#payloads.set(keyOf(content), payload);
        this.#host.trace({ lane: 'download', name: 'merged', startMs: sinceMs, endMs: this.#host.nowMs() });
        break;
      case 'regional':
        return this.#inBackground(() => this.#region.open(content, payload));
    }
    await this.#dispatch({ kind: 'received', content });
    const { work } = this.#state;
    if (content.kind === 'merged' && work?.outer.secureAggregation !== undefined)
      this.#tell({ kind: 'masking', ...(await this.#secureSite.renewMaskingKey(work.run)) });
  }

  #read(message: CoordinatorMessage): Told {
    if (message.kind === 'admitted') this.#resultOf = message.capabilities.includes('result') ? message.run : undefined;
    if (message.kind !== 'welcome') return message;
    const { welcome, unknown } = readWelcome(message);
    if (this.#host.contract !== undefined) {
      const { run, hostKey, job } = welcome;
      requireSameTerms(this.#host.contract, { run, hostKey, job: job as unknown as Terms['job'] });
    }
    // Before a model is sent for nothing.
    if (welcome.data.kind === 'private' && this.#host.data.kind === 'delivered') throw dataArePrivate();
    const need = this.#state.prepared ? undefined : islandMemoryNeed(welcome.job, fragmentsIn(welcome.manifest));
    if (need !== undefined) this.#host.requireMemory?.(need);
    const left = unknown.join(', ');
    if (left !== '') this.#host.say(`this version of Heliotrope does not know, and leaves out, ${left} of the run`);
    if (this.#state.prepared) this.#inBackground(async () => this.#trainer.renewData?.(welcome.data));
    this.#outbox.welcomed(message.beginnings);
    this.#host.welcomed?.(exchangeBytesOf(welcome));
    this.#hostKey = message.hostKey;
    this.#given.job = JSON.stringify(message.job);
    return welcome;
  }

  async #takeOpened(): Promise<void> {
    for (let next = this.#opened.shift(); next !== undefined; next = this.#opened.shift()) {
      const { fragment } = next.content;
      if (isNews(this.#state, next.content)) {
        this.#newest[fragment] = next.parameters;
        this.#outbox.merged(fragment);
      }
      await this.#dispatch({ kind: 'opened', content: next.content });
    }
    for (let next = this.#region.next(); next !== undefined; next = this.#region.next())
      await this.#dispatch({ kind: 'met', fragment: next.fragment, version: next.version });
    if (this.#fault !== undefined) throw this.#fault.error;
  }

  async #dispatch(event: IslandEvent): Promise<void> {
    const { state, effects } = reactIsland(this.#state, event);
    if (state.training && !this.#state.training)
      this.#host.say(this.isAsked ? 'answering' : `training from step ${state.place}`);
    this.#state = state;
    for (const effect of effects) await this.#perform(effect);
  }

  async #perform(effect: IslandEffect): Promise<void> {
    switch (effect.kind) {
      case 'hello':
        return this.#connection.send(await this.#hello(effect));
      case 'resume':
        return this.#resume(effect);
      case 'unmask':
        return this.#unmask(effect.message);
      case 'receipt':
        return keepReceipt(this.#host, this.#hostKey, effect.message);
      case 'planned':
        return this.#rules?.planned(effect.plan);
      case 'show-moments':
        return this.#inBackground(() => this.#showMoments(effect.hash));
      case 'say':
        return this.#host.say(effect.sentence);
      case 'send':
        // Whoever hears that it is due also knows how fast it is.
        if (effect.message.kind === 'due') {
          this.#report();
          this.#books?.news();
        }
        this.#connection.send(effect.message);
        if (effect.message.kind === 'ready') {
          this.#books?.connected();
          if (!this.#state.training) this.#host.say('connected and ready; it begins when the host has enough islands');
        }
        return;
      case 'prepare':
        return this.#prepare(effect.welcome);
      case 'open':
        return this.#open(effect.content);
      case 'take': {
        const { fragment, place } = effect;
        const take = (): Promise<void> =>
          this.#trainer.take(fragment, this.#newest[fragment]!, this.#kept(effect), place);
        this.#counters.took('exchangeS', (await this.#timed('take', take))[0]);
        if (this.#state.work!.outer.carryOver && !trainsOn(effect.keep))
          this.#received[fragment] = this.#newest[fragment]!;
        return;
      }
      case 'show': {
        const { fragment, version, round } = effect.content;
        return this.#exchange.show(fragment, version, this.#newest[fragment]!, round);
      }
      case 'reset': {
        const { fragment, round } = effect.content;
        return this.#exchange.reset(fragment, this.#newest[fragment]!, round);
      }
      case 'rebase':
        return this.#exchange.rebase(effect.fragment, effect.version);
      case 'read':
        this.#handedIn[effect.fragment] = await this.#copy(effect.fragment);
        return;
      case 'contribute':
        return this.#contribute(effect);
      case 'meet': {
        const own = await this.#copy(effect.content.fragment);
        return this.#inBackground(() => this.#meet(effect.content, own));
      }
      case 'average':
        return this.#region.take(this.#trainer, effect, this.#newest[effect.fragment]!);
      case 'evaluate':
        this.#counters.took('evaluateS', (await this.#timed('evaluate', () => this.#evaluate(effect.message)))[0]);
        return;
      case 'save':
        await this.#timed('checkpoint', () => this.#save(effect));
        return;
      case 'end':
        this.#books?.leaves();
        this.#ending = effect.reason;
        return;
    }
  }

  #kept({ fragment, keep }: IslandEffect & { readonly kind: 'take' }): Kept {
    if (keep.kind === 'share') return keep;
    return { kind: 'moved', from: (keep.from === 'receipt' ? this.#received : this.#handedIn)[fragment]! };
  }

  async #resume({ run, holds }: IslandEffect & { readonly kind: 'resume' }): Promise<void> {
    const hashes = await Promise.all(holds.map((_, fragment) => contentHash(bytesOf(this.#newest[fragment]!))));
    const hashed = holds.map((held, fragment) => ({ ...held, hash: hashes[fragment]! }));
    this.#connection.send({ kind: 'resume', run, holds: hashed, beginnings: this.#connection.beginnings });
  }

  /** Whoever does not keep them any more says nothing: the host asks for others. */
  async #showMoments(hash: string): Promise<void> {
    const payload = await this.#trainer.moments?.(hash);
    if (payload == null || this.#state.link !== 'joined') return;
    await this.#connection.transfer({ content: { kind: 'moments' }, payload, hash }, 0);
  }

  async #prepare({ run, job, manifest, data: offer, shard, restore, checked }: Welcome): Promise<void> {
    if (this.#host.contract !== undefined) {
      requireSameTerms(this.#host.contract, { preparation: this.#given.preparation });
    }
    this.#counters.unit = unitOf(job);
    this.#books?.begin(run, this.#host.name);
    this.#runPlans = job.energy.plan !== undefined;
    this.#holdsOutOwn = holdsOutOwn(job);
    const fragments = Array.from({ length: countFragments(job.outer) }, (_, i) => this.#newest[i]!);
    const layout = fragmentsIn(manifest);
    const preparing = this.#trainer.prepare(
      {
        run,
        job,
        fragments: layout,
        island: this.#host.name,
        data: { access: this.#host.data, offer, shard, evaluates: this.#host.evaluates },
        preparation: this.#preparation,
        base: this.#base,
        threads: this.#host.threads,
        device: this.#host.engine.device,
        stateFolder: this.#host.stateFolder(run),
        checked: checked === true,
      },
      fragments,
    );
    await this.#meanwhile(preparing);
    if (job.outer.carryOver) this.#received.push(...fragments);
    this.#base = null;
    await this.#exchange.prepare(layout, job.outer, fragments);
    const versions = this.#state.clocks.map((clock) => clock.version);
    const restored = await this.#trainer.restore(restore, versions);
    if (restored !== null) await this.#exchange.load(restored.exchange);
    const place = await this.#trainer.skipTo(this.#state.place);
    const clocks = restored?.clocks ?? null;
    await this.#dispatch({
      kind: 'prepared',
      restored: clocks === null ? null : (restore ?? 'latest'),
      clocks,
      place,
    });
  }

  /** Opens a merged fragment in the background; it is taken at the end of the step that is then under way. */
  #open(content: Merged): void {
    const { fragment, version, round, form, codec } = content;
    const encoded: EncodedFragment = { form, codec, payload: this.#payloads.get(keyOf(content))! };
    this.#payloads.delete(keyOf(content));
    this.#inBackground(async () => {
      const open = (): Promise<Float32Array> => this.#exchange.receive(fragment, version, encoded, round);
      this.#opened.push({ content, parameters: await this.#spanned('exchange', 'open', open) });
      this.#connection.wake();
    });
  }

  /** A copy at this step's boundary; packing and sending go on in the background. */
  async #contribute({
    content,
    stepsSinceRead,
    thrifty,
    masked,
  }: IslandEffect & { readonly kind: 'contribute' }): Promise<void> {
    const { fragment, round } = content;
    const asked: Round = { fragment, round, session: masked?.sum.session };
    // What is carried over counts from the newest copy.
    if (!this.#state.work!.outer.carryOver && this.#outbox.isLeaving(asked)) return;
    const before = this.#outbox.underWay(content, masked?.sum.session);
    if (before !== undefined) return this.#leave(asked, () => this.#upload(before.outgoing, before.from));
    const own = stepsSinceRead === null ? await this.#copy(fragment) : this.#handedIn[fragment]!.slice();
    if (stepsSinceRead === null && this.#state.work!.outer.carryOver) this.#handedIn[fragment] = own.slice();
    if (masked !== undefined) return this.#contributeMasked(content, masked, own);
    // At the same step as the copy.
    const work = (await this.#trainer.account?.()) ?? null;
    const pack = this.#spanned('exchange', 'pack', () => this.#exchange.contribute(fragment, own, round, thrifty));
    const signed = this.#outbox.sign(this.#state.work!.run, content, pack, { work });
    this.#leave(asked, async () => this.#upload(await signed, 0));
    this.#report();
  }

  #leave(round: Round, send: () => Promise<void>): void {
    this.#inBackground(() => this.#outbox.leave(round, send));
  }

  /** For a secure sum: first what its committee can take the masks off with, then the update under them. */
  async #contributeMasked(
    content: Contribute['content'],
    { version, sum }: NonNullable<Contribute['masked']>,
    own: Float32Array,
  ): Promise<void> {
    const { run, outer } = this.#secureRun(content.fragment);
    const { hiding, shares } = await this.#secureSite.mask(run, outer, version, sum, {
      ...content,
      model: await this.#modelOf(content.fragment),
    });
    const pack = this.#spanned('exchange', 'mask', async () => {
      const { encoded, clipped } = await this.#exchange.contributeMasked(content.fragment, own, hiding);
      if (clipped > 0)
        this.#host.say(
          `${clipped} parameters moved by more than ${hiding.rule.secureAggregation.range} in this round, and were cut off there: raise outer.secureAggregation.range, or lower inner.rate`,
        );
      return encoded;
    });
    const signed = this.#outbox.sign(run, content, pack, { session: sum.session });
    this.#leave({ ...content, session: sum.session }, async () => {
      const outgoing = await signed;
      this.#tell({ ...shares, hash: outgoing.hash });
      await this.#upload(outgoing, 0);
    });
    this.#report();
  }

  /** All that its update depends on, beside its own data: also the run file and its place in it, as who learns at a rate of zero has no update. */
  #modelOf(fragment: number): Promise<string> {
    const { runStep } = this.#state.newest[fragment]!;
    return modelText({ ...this.#given, runStep, fragment: bytesOf(this.#newest[fragment]!) });
  }

  /** Whose work hides another's follows from how long the round was. */
  #secureRun(fragment: number) {
    const { work, newest } = this.#state;
    const innerSteps = innerStepsAt(work!.outer, newest[fragment]?.runStep ?? 0);
    return { ...work!, outer: { ...work!.outer, innerSteps }, hostKey: this.#hostKey };
  }

  async #unmask(message: CoordinatorMessage & { readonly kind: 'witness' | 'unmask' }): Promise<void> {
    const run = this.#secureRun(message.fragment);
    if (message.kind === 'unmask') for (const part of await this.#secureSite.unmask(run, message)) this.#tell(part);
    else {
      const answer = await this.#secureSite.witness(run, message);
      if (answer !== undefined) this.#tell(answer);
    }
  }

  async #hello({ nonce, run, secure }: IslandEffect & { readonly kind: 'hello' }): Promise<IslandMessage> {
    const hello = await helloOf(this.#host, nonce, run);
    return secure ? { ...hello, masking: await this.#secureSite.maskingKey(run) } : hello;
  }

  /** Where it is with a fragment now. */
  async #copy(fragment: number): Promise<Float32Array> {
    const [seconds, own] = await this.#timed('copy', () => this.#trainer.snapshot(fragment));
    this.#counters.took('exchangeS', seconds);
    return own;
  }

  async #upload(outgoing: Outgoing, from: number): Promise<void> {
    // Asked for on a connection that is gone, it is asked for again on the next.
    if (this.#state.link !== 'joined') return;
    await this.#spanned('upload', 'contribution', () => this.#connection.transfer(outgoing, from));
  }

  /** Tells its region where it is, unless the relay that wants to know is gone meanwhile: the coordinator would take it for an offence. */
  async #meet(content: (IslandEffect & { readonly kind: 'meet' })['content'], own: Float32Array): Promise<void> {
    const packed = await this.#region.pack(content, own);
    if (this.#state.regionMerges > 1) await this.#connection.transfer(packed, 0);
  }

  #inBackground(work: () => Promise<void>): void {
    void work().catch((error: unknown) => {
      this.#fault ??= { error };
      this.#connection.wake();
    });
  }

  async #save({ checkpoint, clocks }: IslandEffect & { readonly kind: 'save' }): Promise<void> {
    await this.#meanwhile(this.#trainer.save(checkpoint, clocks, await this.#exchange.save()));
    // A process that goes on from this checkpoint counts from nothing: the steps in it are told now, or never.
    this.#report();
    this.#tell({ kind: 'saved', checkpoint });
  }

  async #evaluate({ evaluation, parts, of }: CoordinatorMessage & { kind: 'evaluate' }): Promise<void> {
    for (const part of parts) {
      const [own, ofOwn] = this.#holdsOutOwn ? [0, 1] : [part, of];
      const { lossSum, tokens, correct } = await this.#meanwhile(this.#trainer.evaluate(own, ofOwn));
      const right = correct === undefined ? {} : { correct: Math.round(correct) };
      // A model that has diverged has no loss that is a number: so large a one is believed by nobody, and no fault of this island's.
      const said = Number.isFinite(lossSum) ? lossSum : Number.MAX_VALUE;
      this.#tell({ kind: 'evaluated', evaluation, part, lossSum: said, tokens, ...right });
    }
    if (this.#state.training) this.#report();
  }

  /** Messages without a connection, or before the island has joined again, are dropped. */
  #tell(message: IslandMessage): void {
    if (this.#state.link === 'joined') this.#connection.send(message);
  }

  #report(): void {
    const progress = this.#counters.report(this.#state.place);
    const { upBitsPerS } = this.#host;
    this.#tell({ kind: 'progress', ...progress, ...(upBitsPerS == null ? {} : { upBitsPerS }) });
    if (this.#state.training) this.#counters.tellOwner(progress);
  }

  /** Something that training waits for, and how long it took. */
  async #timed<T>(name: string, work: () => Promise<T>): Promise<readonly [seconds: number, result: T]> {
    const startMs = this.#host.nowMs();
    const result = await work();
    const endMs = this.#host.nowMs();
    if (this.#state.training) this.#host.trace({ lane: 'training', name, startMs, endMs });
    return [(endMs - startMs) / 1000, result];
  }

  /** Something that goes on beside training. */
  async #spanned<T>(lane: Span['lane'], name: string, work: () => Promise<T>): Promise<T> {
    const startMs = this.#host.nowMs();
    const result = await work();
    this.#host.trace({ lane, name, startMs, endMs: this.#host.nowMs() });
    return result;
  }
}
