import { returnDelay } from '../../../coordinator/core/membership/absence.ts';
import { chunkCount } from '../../../exchange/outer/chunks.ts';
import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { type CoordinatorMessage, NO_PROGRESS } from '../../../exchange/protocol/messages.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import { rangePositionOf } from '../../../island/core/assigned-work.ts';
import { dataLeadOf, isNewerVersion } from '../../../island/core/rounds.ts';
import { type IslandEffect, type IslandEvent, type IslandState, newIsland } from '../../../island/core/state.ts';
import { activity, isWanted } from '../../../island/core/state-machine.ts';
import { transitionIsland } from '../../../island/features/table.ts';
import { uniform } from '../core/random.ts';
import { computed, type Timeline } from '../core/timeline.ts';
import type { Learner } from '../learning/learner.ts';
import type { Learning } from '../learning/learning.ts';
import type { Connection } from '../network/connection.ts';
import type { ExchangeCosts, SimulatedIsland, WorldOutcome } from './description.ts';
import { Inbox } from './inbox.ts';
import type { IslandHome } from './island-home.ts';
import {
  type DeliveredMessage,
  MESSAGE_BYTES,
  type Member,
  type PeerPath,
  type SimulatedUpload,
  UPDATE_OVERHEAD_BYTES,
  type Upstream,
} from './member.ts';
import { type Occupation, TimeSheet } from './time-sheet.ts';

const HOME_POLL_MS = 5 * 60_000;
/** Delay before reconnecting after the coordinator closes the connection. */
const RECONNECT_MS = 500;
/** Random stream for failures. */
const FAILURE_STREAM = 17;

/** Size of a butterfly offer: a base, plus an amount per chunk. */
const OFFER_BYTES = 210;
const CHUNK_BYTES = 105;

const NO_COSTS: ExchangeCosts = { packMs: 0, openMs: 0, takeMs: 0 };

type Evaluate = CoordinatorMessage & { readonly kind: 'evaluate' };

/** An island's tensors. Benchmarks supply their own implementation. */
export type LocalModel = Pick<Learner, 'newest' | 'assign' | 'step' | 'perform' | 'open' | 'handIn'> &
  Partial<Pick<Learner, 'examples'>>;

export interface IslandParts {
  readonly described: SimulatedIsland;
  readonly connection: Connection;
  readonly upstream: Upstream;
  readonly timeline: Timeline;
  readonly fragments: readonly Fragment[];
  readonly tokensPerStep: number;
  readonly learning: (Pick<Learning, 'measure'> & { learner(name: string): LocalModel }) | undefined;
  readonly home: IslandHome | undefined;
  /** Interval between progress reports. */
  readonly reportMs: number;
  /** Called when an upload starts. */
  readonly handsIn?: () => void;
  /** Whether the run has a measured schedule. */
  readonly isMeasured?: boolean;
  /** Orders this island's steps among simultaneous simulation events; the lowest runs first. */
  readonly rank?: number;
}

/** Drives the real island state machine: simulates its connection, home, failures and step times. */
export class IslandDriver implements Member {
  readonly name: string;
  readonly connection: Connection;
  readonly direct: PeerPath | undefined;
  /** Uploads in flight, in order. */
  #uploads: readonly SimulatedUpload[] = [];
  readonly #parts: IslandParts;
  readonly #inbox = new Inbox<DeliveredMessage>((sent) =>
    this.#afterStep(this.connection.unlessBroken(() => this.#handle(sent))),
  );
  #learner: LocalModel | undefined;
  #state: IslandState = newIsland;
  #failures = 0;
  /** True from a failure until the restart. */
  #isDown = false;
  /** The reason for which the coordinator has paused this island. */
  #pausedFor: string | undefined;
  readonly #timeSheet = new TimeSheet();
  #steps = 0;
  /** Time spent in completed training steps. */
  #computedMs = 0;
  /** Time spent in training steps that a crash interrupted. */
  #lostMs = 0;
  #readyMs: number | undefined;
  #firstStepMs = 0;
  #lastStepMs = 0;
  /** The totals of this island's earlier, crashed processes. */
  #before = { steps: 0, computedMs: 0 };
  #stepping = false;
  /** Duration and start of the current or last step. */
  #stepMs = 0;
  #steppedMs = 0;
  /** Callbacks deferred to the end of the current step. */
  readonly #deferred: (() => void)[] = [];
  /** Incremented to cancel the scheduled wake-up. */
  #plan = 0;
  #reportedMs = 0;
  /** No step starts before this time, because merged parameters are being applied. */
  #appliesUntilMs = 0;
  /** By fragment: the number of butterfly peers in the current merge. */
  readonly #exchanging = new Map<number, number>();

  constructor(parts: IslandParts) {
    const { described, learning } = parts;
    this.#parts = parts;
    this.name = described.name;
    this.connection = parts.connection;
    this.direct =
      described.relay === undefined ? { connection: this.connection, expect: () => this.#inbox.expect() } : undefined;
    this.#learner = learning?.learner(described.name);
  }

  /** Connects to the coordinator. @param seed for random failures */
  start(seed: number): void {
    this.#connect();
    const { failures } = this.#parts.described;
    if (failures !== undefined) this.#failLater(seed, failures);
  }

  /** Starts polling the home's energy policy. */
  liveAtHome(): void {
    const { timeline, home } = this.#parts;
    if (home === undefined) return;
    this.heedHome();
    timeline.at(timeline.nowMs + HOME_POLL_MS, () => this.liveAtHome());
  }

  /** Applies the home's energy policy, pausing or resuming at the next step boundary. */
  heedHome(): void {
    const { timeline, home } = this.#parts;
    home!.live(timeline.dateMs, this.#computedMsUntilNow);
    const { rest } = home!;
    if (hasPauseChanged(rest, this.#state.rest)) this.dispatchAfterStep({ kind: 'ruled', rest });
  }

  /** Applies an event at the end of the current step, or immediately if there is none. */
  dispatchAfterStep(event: IslandEvent): void {
    this.#afterStep(() => this.dispatch(event));
  }

  /** Whether its owner's policy has paused the island. */
  get isPaused(): boolean {
    return this.#state.rest !== null;
  }

  get sending(): SimulatedUpload | undefined {
    return this.#uploads[0];
  }

  /** Whether the island takes part in the current round. */
  get isTraining(): boolean {
    return this.#state.training;
  }

  outcome(mergedTokens: number): WorldOutcome['islands'][number] {
    const { home, timeline } = this.#parts;
    home?.live(timeline.dateMs, this.#computedMsUntilNow);
    this.#accountTime();
    return {
      name: this.name,
      steps: this.#steps,
      readyMs: this.#readyMs,
      beganMs: this.#firstStepMs,
      computedMs: this.#computedMs,
      computingShare: this.#steps === 0 ? 0 : this.#computedMs / (this.#lastStepMs - this.#firstStepMs),
      failures: this.#failures,
      idle: this.#timeSheet.idle,
      upBytes: this.connection.traffic.sentBytes,
      downBytes: this.connection.traffic.receivedBytes,
      mergedTokens,
      energy: home?.totals ?? null,
    };
  }

  /** Time spent training so far, including interrupted steps and the current one. */
  get #computedMsUntilNow(): number {
    return this.#computedMs + this.#lostMs + (this.#stepping ? this.#parts.timeline.nowMs - this.#steppedMs : 0);
  }

  /** Updates the time accounting. Call before every change of activity. */
  #accountTime(): void {
    this.#timeSheet.passed(this.#occupation, this.#parts.timeline.nowMs, this.connection.busyMs);
  }

  get #occupation(): Occupation {
    const { rest } = this.#state;
    if (this.#isDown) return { kind: 'failed' };
    if (this.#stepping) return { kind: 'training' };
    const reason = rest?.reason ?? this.#pausedFor;
    return reason === undefined ? { kind: 'idle' } : { kind: 'resting', reason };
  }

  #connect(): void {
    this.#accountTime();
    this.#isDown = false;
    this.dispatch({ kind: 'connected' });
    for (const message of this.#parts.upstream.greeting) this.dispatch({ kind: 'told', message });
  }

  /** Schedules the next failure; intervals are exponentially distributed. */
  #failLater(seed: number, { everyMs, backMs }: NonNullable<SimulatedIsland['failures']>): void {
    const { timeline } = this.#parts;
    const afterMs = -Math.log(1 - uniform(seed, FAILURE_STREAM, this.#failures)) * everyMs;
    timeline.at(timeline.nowMs + afterMs, () => {
      this.#fail();
      timeline.at(timeline.nowMs + backMs, () => {
        this.#connect();
        this.#failLater(seed, { everyMs, backMs });
      });
    });
  }

  /** Crashes the process, losing all work that was not uploaded. */
  #fail(): void {
    this.#accountTime();
    this.#isDown = true;
    this.#failures++;
    this.#plan++;
    this.connection.break();
    this.#inbox.clear();
    this.#state = newIsland;
    this.#learner = this.#parts.learning?.learner(this.name);
    if (this.#stepping) this.#lostMs += this.#parts.timeline.nowMs - this.#steppedMs;
    this.#stepping = false;
    this.#deferred.length = 0;
    this.#uploads = [];
    this.#before = { steps: this.#steps, computedMs: this.#computedMs };
    const reason = 'its connection was lost';
    this.#parts.upstream.dispatch({ kind: 'left', island: this.name, reason, because: 'connection-lost' });
  }

  take(sent: DeliveredMessage): void {
    this.#inbox.take(sent);
  }

  cutOff(): void {
    this.connection.break();
    this.#inbox.clear();
    this.#uploads = [];
    this.dispatch({ kind: 'lost' });
    this.#afterWork(RECONNECT_MS, () => this.#connect());
  }

  #handle(sent: DeliveredMessage): void {
    switch (sent.kind) {
      case 'message': {
        const { message } = sent;
        if (message.kind === 'pull') this.#exchanging.set(message.fragment, message.direct ?? 0);
        this.dispatch({ kind: 'told', message });
        if (message.kind === 'start') this.#pausedFor = undefined;
        if (message.kind === 'standing' && message.reason === 'thin-downlink') this.#pausedFor = message.reason;
        return;
      }
      case 'welcome':
        this.#learner?.assign(sent.shard);
        if (sent.message.job.outer.topology === 'butterfly') this.#listen();
        this.dispatch({ kind: 'told', message: sent.message });
        return this.dispatch({ kind: 'received', content: { kind: 'preparation' } });
      case 'whole':
        for (const { place, content, parameters } of sent.fragments) {
          this.dispatch({ kind: 'told', message: place });
          if (parameters !== undefined && isWanted(this.#state, content))
            this.#learner!.newest[content.fragment] = parameters;
          this.dispatch({ kind: 'received', content });
        }
        return;
      case 'merged': {
        const { place, content, parameters } = sent;
        this.dispatch({ kind: 'told', message: place });
        this.dispatch({ kind: 'received', content });
        const take = (): void => {
          if (parameters !== undefined) this.#learner!.open(content, parameters, isNewerVersion(this.#state, content));
          this.dispatch({ kind: 'opened', content });
        };
        return this.#afterWork(this.#exchange.openMs, () => this.#afterStep(take));
      }
    }
  }

  get #exchange(): ExchangeCosts {
    return this.#parts.described.exchange ?? NO_COSTS;
  }

  /** Runs a callback after background work, unless the process fails first. */
  #afterWork(tookMs: number, callback: () => void): void {
    if (tookMs === 0) return callback();
    const { timeline } = this.#parts;
    const failures = this.#failures;
    timeline.at(timeline.nowMs + tookMs, () => {
      if (failures === this.#failures) callback();
    });
  }

  #afterStep(callback: () => void): void {
    if (this.#stepping) this.#deferred.push(callback);
    else callback();
  }

  /** Applies an event immediately, even during a step. */
  dispatch(event: IslandEvent): void {
    this.#accountTime();
    const { state, effects } = transitionIsland(this.#state, event);
    this.#state = state;
    for (const effect of effects) this.#perform(effect);
    // A blocked island resumes immediately if it can.
    if (this.#state.training && !this.#stepping)
      this.#wakeAt(Math.max(this.#parts.timeline.nowMs, this.#appliesUntilMs));
  }

  #perform(effect: IslandEffect): void {
    const { upstream, timeline } = this.#parts;
    const { name } = this;
    this.#learner?.perform(effect, this.#state.place);
    switch (effect.kind) {
      case 'resume': {
        const { holds } = effect;
        return this.#sendMessage(() =>
          upstream.dispatch({ kind: 'joined', island: name, key: name, invitation: null, holds, follows: 'ranges' }),
        );
      }
      case 'prepare':
        return this.dispatch({
          kind: 'prepared',
          restored: null,
          clocks: null,
          place: this.#state.place,
          examples: this.#learner?.examples,
        });
      case 'send': {
        const { message } = effect;
        if (message.kind === 'standing') {
          const { kind, due, ...standing } = message;
          return this.#sendMessage(() =>
            upstream.dispatch({ kind, island: name, standing, due, ...returnDelay(standing, timeline.dateMs / 1_000) }),
          );
        }
        if (message.kind !== 'due' && message.kind !== 'ready') return;
        if (message.kind === 'due' && this.#reportsRound) this.#reportProgress();
        if (message.kind === 'ready') this.#readyMs ??= timeline.nowMs;
        return this.#sendMessage(() => upstream.dispatch({ ...message, island: name }));
      }
      case 'take':
        this.#appliesUntilMs = Math.max(this.#appliesUntilMs, timeline.nowMs) + this.#exchange.takeMs;
        return;
      case 'contribute':
        return this.#afterWork(this.#exchange.packMs, () => this.#contribute(effect));
      case 'evaluate':
        for (const part of effect.message.parts) this.#evaluate(effect.message, part);
        return;
      case 'save':
        return this.#sendMessage(() =>
          upstream.dispatch({ kind: 'saved', island: name, checkpoint: effect.checkpoint }),
        );
      default:
        return;
    }
  }

  /** A real island reports with every round. A measured schedule needs each report, and adaptive overlap the first. */
  get #reportsRound(): boolean {
    const { isMeasured = false } = this.#parts;
    return isMeasured || (this.#reportedMs === 0 && this.#state.work!.outer.adaptiveOverlap === true);
  }

  /** Accepts peer connections; the coordinator's reachability probe takes one round trip. */
  #listen(): void {
    const { upstream, timeline, described } = this.#parts;
    if (this.direct === undefined || described.isReached === false) return;
    const reached = this.connection.unlessBroken(() =>
      upstream.dispatch({ kind: 'reachable', island: this.name, reach: 'open' }),
    );
    this.#sendMessage(() => timeline.at(timeline.nowMs + described.roundTripMs, reached));
  }

  #sendMessage(arrive: () => void, ready?: Promise<unknown>): void {
    this.connection.sendUp(MESSAGE_BYTES, arrive, ready);
  }

  #contribute(effect: IslandEffect & { readonly kind: 'contribute' }): void {
    const { upstream, fragments, handsIn } = this.#parts;
    const { fragment, version, round, steps, tokens } = effect.content;
    const { elements } = fragments[fragment]!;
    const islands = this.#exchanging.get(fragment) ?? 0;
    const isOffered = islands > 0;
    if (this.#uploads.some((each) => each.fragment === fragment && each.round === round && !each.isOffered)) return;
    const bytes = isOffered
      ? OFFER_BYTES + CHUNK_BYTES * chunkCount(elements, islands)
      : codecFor(effect.thrifty ?? this.#state.work!.outer.upCodec, fragments[fragment]!).mostBytes +
        UPDATE_OVERHEAD_BYTES.up;
    const update = this.#learner && computed(this.#learner.handIn(effect));
    const arrive = (): void => {
      this.#uploads = this.#uploads.slice(1);
      const counts = { island: this.name, fragment, version, round, steps, tokens };
      upstream.contribute({ ...counts, ...(isOffered ? { isOffered } : {}) }, update?.result);
    };
    handsIn?.();
    const passage = this.connection.sendUp(bytes, arrive, update?.ready);
    this.#uploads = [...this.#uploads, { fragment, round, isOffered, passage }];
  }

  #evaluate({ evaluation, of }: Evaluate, part: number): void {
    const { learning, upstream } = this.#parts;
    const measured = this.#learner && computed(learning!.measure(this.#learner.newest, part, of));
    const answer = (): void => {
      const { lossSum, tokens, correct } = measured?.result ?? { lossSum: 1, tokens: 1 };
      const right = correct === undefined ? {} : { correct: Math.round(correct) };
      const said = Number.isFinite(lossSum) ? lossSum : Number.MAX_VALUE;
      upstream.dispatch({ kind: 'evaluated', island: this.name, evaluation, part, lossSum: said, tokens, ...right });
    };
    this.#sendMessage(answer, measured?.ready);
  }

  #wakeAt(atMs: number): void {
    const plan = ++this.#plan;
    const wake = (): void => {
      if (plan === this.#plan) this.#wake();
    };
    this.#parts.timeline.at(atMs, wake, undefined, this.#parts.rank);
  }

  #wake(): void {
    const { nowMs } = this.#parts.timeline;
    this.#accountTime();
    if (this.#stepping) this.#finishStep();
    for (let next = this.#deferred.shift(); next !== undefined; next = this.#deferred.shift()) next();
    if (this.#appliesUntilMs > nowMs) {
      this.#stepping = false;
      return this.#wakeAt(this.#appliesUntilMs);
    }
    const { state, activity: next } = activity(this.#state, nowMs);
    this.#state = state;
    this.#stepping = next.kind === 'step';
    if (next.kind === 'step') {
      if (this.#steps === 0) this.#firstStepMs = nowMs;
      this.#steppedMs = nowMs;
      this.#stepMs = this.#nextStepMs / (this.#parts.home?.speedShare ?? 1);
      this.#wakeAt(nowMs + this.#stepMs);
    } else if (Number.isFinite(next.untilMs)) this.#wakeAt(next.untilMs);
  }

  get #nextStepMs(): number {
    const { stepMs } = this.#parts.described;
    return typeof stepMs === 'number' ? stepMs : stepMs[this.#steps % stepMs.length]!;
  }

  #finishStep(): void {
    const { timeline, tokensPerStep, reportMs } = this.#parts;
    const tokens =
      this.#learner?.step(this.#state.place, dataLeadOf(this.#state), rangePositionOf(this.#state)) ?? tokensPerStep;
    this.#stepping = false;
    this.#steps++;
    this.#computedMs += this.#stepMs;
    this.#lastStepMs = timeline.nowMs;
    if (timeline.nowMs - this.#reportedMs >= reportMs) this.#reportProgress();
    this.dispatch({ kind: 'stepped', tokens, stepMs: this.#stepMs });
  }

  #reportProgress(): void {
    const { timeline, upstream, tokensPerStep } = this.#parts;
    this.#reportedMs = timeline.nowMs;
    // Counters restart with each process.
    const step = this.#steps - this.#before.steps;
    const computeS = (this.#computedMs - this.#before.computedMs) / 1_000;
    // The time between the first and the last step that was not spent in steps.
    const waitS = Math.max(0, this.#lastStepMs - this.#firstStepMs - this.#computedMs) / 1_000;
    const progress = { ...NO_PROGRESS, step, tokens: step * tokensPerStep, computeS, waitS };
    this.#sendMessage(() => upstream.dispatch({ kind: 'progress', island: this.name, progress }));
  }
}

/** Whether the pause reason or the expected resume time has changed. */
const hasPauseChanged = (now: ExplainedStatus | null, before: ExplainedStatus | null): boolean =>
  now?.reason !== before?.reason || now?.next?.atS !== before?.next?.atS;
