/**
 * An island's main loop. It trains a step, turns messages and results into events for the state machine
 * (`core/state-machine.ts`), and performs the effects that come back. A plain DiLoCo round is:
 *
 * 1. `#step` trains until the state machine reports the fragment as due (`core/rounds.ts`).
 * 2. The coordinator's `pull` yields a `contribute` effect, which uploads the update (`core/session/model-sync.ts`).
 * 3. The merged fragment yields `open`, which decodes it, and `take`, which loads it into the trainer.
 *
 * Optional features plug in through `features/table.ts`.
 */

import { withheldScores } from '../data/loading/site-consent.ts';
import type { CoordinatorMessage, IslandMessage } from '../exchange/protocol/messages.ts';
import { holdsOutOwn } from '../exchange/protocol/run-file/job.ts';
import { type SiteScores, scoreVector } from '../ml/metrics/score-vector.ts';
import type { Bytes } from '../util/floats.ts';
import { rangePositionOf } from './core/assigned-work.ts';
import type { FragmentClock } from './core/fragment-clock.ts';
import type { CoordinatorConnection, Incoming, IslandPlatform } from './core/platform.ts';
import { dataLeadOf, KEEP_NONE } from './core/rounds.ts';
import { SessionContext } from './core/session/context.ts';
import type { Counters } from './core/session/counters.ts';
import type { SessionHooks, StepSource } from './core/session/feature.ts';
import { FragmentSync } from './core/session/fragment-sync.ts';
import { ConnectionInbox, TaskAbandoned } from './core/session/inbox.ts';
import type { ModelSync } from './core/session/model-sync.ts';
import { SessionStartup } from './core/session/startup.ts';
import type { InboundMessage, IslandEffect, IslandEvent, Welcome } from './core/state.ts';
import { activity } from './core/state-machine.ts';
import type { GrantedTrainer, IslandExchange, IslandStep, IslandTrainer } from './core/trainer-interface.ts';
import { handlerFor } from './core/transition.ts';
import { ISLAND_FEATURES, transitionIsland } from './features/table.ts';
import { countFreeSteps } from './free-steps.ts';

export type Ending = 'finished' | 'interrupted' | 'failed';

/** Longest single wait for a message. Heartbeats are sent independently. */
const IDLE_MS = 1_000;
/** Longest run of steps that follow each other without a gap. The owner's rules apply between such runs. */
const MAX_QUEUED_MS = 1_000;
const MAX_GRANTED_STEPS = 500;

/** A training loop's parts for a run. Without `sync`, this process holds the global model. */
export type BeginLoop = (
  welcome: Welcome,
  context: SessionContext,
) => { readonly trainer: IslandTrainer; readonly sync?: ModelSync };

/** Runs the island's state machine against a real trainer and connection until the run ends. */
export class IslandSession {
  readonly #context: SessionContext;
  readonly #inbox: ConnectionInbox;
  readonly #features: readonly SessionHooks[];
  readonly #startup: SessionStartup;
  #sync: ModelSync;
  /** Until the first welcome. */
  #beginLoop: BeginLoop | undefined;
  #ending: Ending | undefined;
  /** Whether the held-out data is the island's own. It then evaluates all of it, not an assigned part. */
  #holdsOutOwn = false;
  #withholds: ReturnType<typeof withheldScores> = 'none';
  #resultOf: string | undefined;
  /** Whether the last step was followed by a delay, as under a power limit. */
  #isThrottled = false;
  #isRunPaused = false;
  #awaitsApproval = false;

  constructor(
    platform: IslandPlatform,
    connection: CoordinatorConnection,
    trainer: IslandTrainer,
    exchange: IslandExchange,
    beginLoop?: BeginLoop,
  ) {
    this.#beginLoop = beginLoop;
    this.#inbox = new ConnectionInbox(connection);
    this.#context = new SessionContext({
      platform,
      connection,
      trainer,
      exchange,
      dispatch: (event) => this.#dispatch(event),
      longTask: (task) => this.#inbox.during(task, (item) => this.#handle(item)),
    });
    this.#features = ISLAND_FEATURES.flatMap((feature) => feature.session?.(this.#context) ?? []);
    this.#startup = new SessionStartup(this.#context, this.#features);
    this.#sync = new FragmentSync(this.#context, this.#features);
  }

  get isPrepared(): boolean {
    return this.#context.state.prepared;
  }

  /** Whether the coordinator has told the island to train. */
  get isTraining(): boolean {
    return this.#context.state.training;
  }

  get link(): 'lost' | 'joining' | 'joined' {
    return this.#context.state.link;
  }

  /** Whether the host has paused the run since this island was last admitted. */
  get isRunPaused(): boolean {
    return this.#isRunPaused;
  }

  get awaitsApproval(): boolean {
    return this.#awaitsApproval;
  }

  get progress(): { readonly step: number; readonly stepMs: number } {
    const { place, stepMs } = this.#context.state;
    return { step: place, stepMs };
  }

  /** Whether the run is a federated analytics query instead of training. */
  get isAsked(): boolean {
    return this.#context.state.work?.outer.secureAggregation?.whole === true;
  }

  /** The run's id, known before any download begins. */
  get runId(): string | undefined {
    return this.#context.run;
  }

  /** The run's id if its host offers the result for download; otherwise undefined. */
  get resultOf(): string | undefined {
    return this.#resultOf;
  }

  /** The float32 bytes of a merged fragment; undefined if the island has a different version. */
  globalOf(fragment: number, version: number): Bytes | undefined {
    const { newest, state } = this.#context;
    const isHeld = newest[fragment] !== undefined && state.newest[fragment]?.version === version;
    return isHeld ? this.#context.globalBytes(fragment) : undefined;
  }

  /** Progress since the island started. */
  get work(): Counters['work'] {
    return this.#context.counters.work;
  }

  /** Leaves the run and closes the connection, abandoning any task in progress. */
  leave(reason: string): void {
    for (const feature of this.#features) feature.onLeave?.();
    this.#context.connection.send({ kind: 'leaving', reason });
    this.#context.connection.close();
    this.#inbox.leave();
  }

  /**
   * Runs until the coordinator sends `stop` or this side closes the connection.
   *
   * @throws HelioError if the coordinator refuses the island or stays unreachable, or if local work fails
   */
  async run(): Promise<Ending> {
    try {
      const ending = await this.#loop();
      const { platform, state } = this.#context;
      // The user's code goes on with the model, so it gets the run's final parameters.
      if (ending === 'finished' && state.prepared && platform.loop?.hasOwnModel)
        for (const fragment of state.clocks.keys())
          await this.#sync.take({ kind: 'take', fragment, keep: KEEP_NONE, place: state.place });
      return ending;
    } catch (error) {
      if (error instanceof TaskAbandoned) return 'interrupted';
      throw error;
    }
  }

  async #loop(): Promise<Ending> {
    const context = this.#context;
    for (;;) {
      for (const feature of this.#features) await feature.beforeMerges?.();
      await this.#sync.applyDecoded();
      for (const feature of this.#features) await feature.afterMerges?.();
      context.throwIfFailed();
      if (this.#ending !== undefined && !this.#features.some((feature) => feature.delaysEnd?.())) return this.#ending;
      const delayMs = this.#stepDelayMs;
      const waitMs = this.#waitMs(delayMs);
      const [seconds, item] = await context.timed('wait', () => this.#inbox.next(waitMs));
      // Pauses and delays that the owner imposes do not count as waiting for the run.
      if (context.state.training && context.state.rest === null && waitMs !== delayMs)
        context.counters.took('waitS', seconds);
      if (item === null) return this.#ending ?? 'interrupted';
      if (item !== 'timeout') await this.#handle(item);
      else if (waitMs === 0) await (context.trainer.train === undefined ? this.#step() : this.#grantSteps());
    }
  }

  get #stepDelayMs(): number {
    return Math.max(0, ...this.#features.map((feature) => feature.stepDelayMs?.() ?? 0));
  }

  get #stepSource(): StepSource | undefined {
    return this.#features.map((feature) => feature.stepSource?.()).find((source) => source !== undefined);
  }

  /** How long to wait for the next message; 0 if the next training step can start now. */
  #waitMs(delayMs: number): number {
    const source = this.#stepSource;
    if (source !== undefined) return source.isReady() ? Math.min(IDLE_MS, delayMs) : IDLE_MS;
    const nowMs = this.#context.platform.nowMs();
    const next = activity(this.#context.state, nowMs);
    this.#context.state = next.state;
    if (next.activity.kind === 'step') return Math.min(IDLE_MS, delayMs);
    return Math.max(1, Math.min(IDLE_MS, next.activity.untilMs - nowMs));
  }

  /** Trains a step, and those that the trainer queues behind it to keep its device busy. */
  async #step(): Promise<void> {
    const { platform, trainer, counters, longTask } = this.#context;
    const source = this.#stepSource;
    const queueUntilMs = platform.nowMs() + MAX_QUEUED_MS;
    let isQueued = false;
    // A queued step begins when the previous one ends.
    let startMs = platform.nowMs();
    do {
      const mayQueueNext = source === undefined && this.#freeSteps(2, queueUntilMs) === 2;
      const queuesNext: boolean = mayQueueNext && !(isQueued && (await this.#inbox.hasItem()));
      const { state } = this.#context;
      const step = (): Promise<IslandStep | null> =>
        longTask(source?.step() ?? trainer.step(dataLeadOf(state), queuesNext, rangePositionOf(state)));
      const [, result] = await this.#context.timed('step', step);
      const endMs = platform.nowMs();
      const stepMs = endMs - startMs;
      if (result === null) return counters.took('waitS', stepMs / 1000);
      counters.stepped(stepMs / 1000, result);
      for (const feature of this.#features) feature.onStep?.(result.tokens, stepMs, result);
      this.#isThrottled = this.#stepDelayMs > 0;
      if (source?.countsTowardRound !== false) await this.#dispatch({ kind: 'stepped', tokens: result.tokens, stepMs });
      if (counters.isReportDue(this.#context.state.place)) this.#context.reportProgress();
      isQueued = result.isNextQueued === true;
      startMs = endMs;
    } while (isQueued);
  }

  /** Lets a training loop take the steps that need no decision, until anything else needs the session. */
  async #grantSteps(): Promise<void> {
    const context = this.#context;
    const { platform, counters, state } = context;
    const trainer = context.trainer as GrantedTrainer;
    const steps = this.#freeSteps(MAX_GRANTED_STEPS, platform.nowMs() + MAX_QUEUED_MS);
    const grant = { steps, place: state.place, dataLead: dataLeadOf(state), assigned: rangePositionOf(state) };
    const taken = await this.#inbox.during(
      trainer.train(grant),
      (item) => this.#handle(item),
      () => trainer.interrupt(),
    );
    if (taken.steps > 0) {
      const { tokens, countedTokens, computeMs } = taken;
      counters.stepped(computeMs / 1000, taken);
      for (const feature of this.#features) feature.onStep?.(tokens, computeMs, taken);
      this.#isThrottled = this.#stepDelayMs > 0;
      await this.#dispatch({
        kind: 'stepped',
        steps: taken.steps,
        tokens: countedTokens,
        stepMs: computeMs / taken.steps,
      });
      if (counters.isReportDue(context.state.place)) context.reportProgress();
    }
    if (taken.saves) await this.#sync.save(null, context.state.clocks);
  }

  /** How many steps, from 1 to `max`, can follow each other with nothing to do in between, and end before `untilMs`. */
  #freeSteps(max: number, untilMs: number): number {
    const { platform, state } = this.#context;
    if (this.#isThrottled || this.#sync.hasDecoded || state.stepMs === 0) return 1;
    const nowMs = platform.nowMs();
    return countFreeSteps(state, nowMs, Math.min(max, Math.floor((untilMs - nowMs) / state.stepMs)));
  }

  /** Turns an incoming item into an event. Payloads stay outside the state machine. */
  async #handle(item: Incoming): Promise<void> {
    const { platform } = this.#context;
    if (item.kind === 'told') {
      if (platform.loop !== undefined && (await platform.loop.intercepts(item.message))) return;
      return this.#dispatch({ kind: 'told', message: this.#parse(item.message) });
    }
    if (item.kind !== 'received') {
      this.#startup.connectionChanged();
      return this.#dispatch(item);
    }
    const { content, payload, sinceMs } = item;
    if (content.kind === 'preparation' || content.kind === 'base') this.#startup.store(content.kind, item);
    if (content.kind === 'global' || content.kind === 'merged') await this.#sync.store(content, item);
    if (content.kind === 'merged')
      platform.trace({ lane: 'download', name: 'merged', startMs: sinceMs, endMs: platform.nowMs() });
    await this.#dispatch({ kind: 'received', content });
    for (const feature of this.#features) await feature.onTransfer?.(content, payload);
  }

  #parse(message: CoordinatorMessage): InboundMessage {
    if (message.kind === 'paused') this.#isRunPaused = true;
    if (message.kind === 'standing') this.#awaitsApproval = message.reason === 'host-is-asked';
    if (message.kind === 'admitted') {
      this.#isRunPaused = this.#awaitsApproval = false;
      this.#resultOf = message.capabilities.includes('result') ? message.run : undefined;
      this.#startup.admitted(message);
    }
    if (message.kind === 'download-begin' && (message.content.kind === 'global' || message.content.kind === 'merged'))
      this.#sync.announce?.(message.content);
    if (message.kind !== 'welcome') return message;
    const welcome = this.#startup.welcome(message);
    const begun = this.#beginLoop?.(welcome, this.#context);
    this.#beginLoop = undefined;
    this.#context.trainer = begun?.trainer ?? this.#context.trainer;
    this.#sync = begun?.sync ?? this.#sync;
    this.#sync.onWelcome(welcome);
    return welcome;
  }

  async #dispatch(event: IslandEvent): Promise<void> {
    const context = this.#context;
    const { state, effects } = transitionIsland(context.state, event);
    if (state.training && !context.state.training) {
      if (this.isAsked) context.platform.say('answering');
      else context.platform.say(`training from step ${state.place}`, 'training');
    }
    context.state = state;
    for (const effect of effects) await this.#perform(effect);
  }

  async #perform(effect: IslandEffect): Promise<void> {
    const { platform, counters } = this.#context;
    switch (effect.kind) {
      case 'hello':
        return this.#startup.hello(effect);
      case 'resume':
        return this.#startup.resume(effect, this.#sync);
      case 'prepare':
        this.#holdsOutOwn = holdsOutOwn(effect.welcome.job);
        this.#withholds = withheldScores(effect.welcome.job, this.#context.platform.data);
        return this.#startup.prepare(effect.welcome, this.#sync);
      case 'say':
        return platform.say(effect.sentence);
      case 'send':
        return this.#send(effect.message);
      case 'read':
        return this.#sync.read(effect.fragment);
      case 'contribute':
        return this.#sync.contribute(effect);
      case 'open':
        return this.#sync.decode(effect.content);
      case 'take':
        return this.#sync.take(effect);
      case 'rebase':
      case 'show':
      case 'reset':
        return this.#sync.setVersion(effect);
      case 'evaluate': {
        const [seconds] = await this.#context.timed('evaluate', () => this.#evaluate(effect.message));
        return counters.took('evaluateS', seconds);
      }
      case 'save':
        await this.#context.timed('checkpoint', () => this.#save(effect.checkpoint, effect.clocks));
        return;
      case 'end':
        for (const feature of this.#features) feature.onLeave?.();
        this.#ending = effect.reason;
        return;
      default: {
        const tables = this.#features.map((feature) => feature.effects);
        return handlerFor<(effect: IslandEffect) => void | Promise<void>>(tables, effect.kind)(effect);
      }
    }
  }

  #send(message: IslandMessage): void {
    const { connection, platform, state } = this.#context;
    // The coordinator needs the current throughput when it schedules the merge.
    if (message.kind === 'due') this.#context.reportProgress();
    for (const feature of this.#features) feature.beforeSend?.(message);
    const engine = platform.engineReport;
    connection.send(message.kind === 'ready' && engine !== undefined ? { ...message, engine } : message);
    for (const feature of this.#features) feature.afterSend?.(message);
    if (message.kind === 'ready' && !state.training)
      platform.say('connected and ready; training starts when the host has enough islands');
  }

  async #save(checkpoint: string, clocks: readonly FragmentClock[]): Promise<void> {
    const { trainer } = this.#context;
    await this.#sync.save(checkpoint, clocks);
    // Counters restart from zero after a restore, so report the checkpoint's steps now.
    this.#context.reportProgress();
    this.#context.inBackground(async () => {
      await trainer.saved?.();
      this.#context.send({ kind: 'saved', checkpoint });
    });
  }

  async #evaluate({
    evaluation,
    parts,
    of,
    metrics: isAsked,
    sum,
  }: CoordinatorMessage & { kind: 'evaluate' }): Promise<void> {
    const { trainer, longTask } = this.#context;
    const mask = sum && (await this.#features.find((each) => each.scoreMasker)?.scoreMasker?.(sum));
    const answer = (part: number, scores: SiteScores & Pick<IslandMessage & { kind: 'evaluated' }, 'base'>): void => {
      const sent = mask === undefined ? scores : { ...NO_SCORES, masked: mask(scoreVector(scores)) };
      this.#context.send({ kind: 'evaluated', evaluation, part, ...sent });
    };
    for (const part of parts) {
      if (this.#withholds === 'all' || (mask === undefined && (sum !== undefined || this.#withholds === 'unmasked'))) {
        answer(part, NO_SCORES);
        continue;
      }
      const [own, ofOwn] = this.#holdsOutOwn ? [0, 1] : [part, of];
      const result = await longTask(trainer.evaluate(own, ofOwn));
      // The coordinator reassigns the parts of an island that pauses.
      if (result === null) return;
      const { lossSum, tokens, correct } = result;
      const accuracy = correct === undefined ? {} : { correct: Math.round(correct) };
      // A diverged model's loss is not finite. The coordinator discards a huge loss without blaming the island.
      const finite = Number.isFinite(lossSum) ? lossSum : Number.MAX_VALUE;
      const metrics = isAsked === true && trainer.siteMetrics !== undefined && (await longTask(trainer.siteMetrics()));
      const totals = metrics ? { metrics } : {};
      const more = { ...accuracy, ...totals, ...(result.base && { base: result.base }) };
      answer(part, { lossSum: finite, tokens, ...more });
    }
    if (this.#context.state.training) this.#context.reportProgress();
  }
}

const NO_SCORES = { lossSum: 0, tokens: 0 } as const;
