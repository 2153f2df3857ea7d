import { returnDelay } from '../../coordinator/core/absence.ts';
import { isNewerVersion } from '../../island/core/rounds.ts';
import { type IslandEffect, type IslandEvent, type IslandState, newIsland } from '../../island/core/state.ts';
import { activity, isWanted } from '../../island/core/state-machine.ts';
import { transitionIsland } from '../../island/features/table.ts';
import { chunkCount } from '../../outer/chunks.ts';
import { codecFor } from '../../outer/codecs/index.ts';
import type { Fragment } from '../../outer/fragments.ts';
import { type CoordinatorMessage, NO_PROGRESS } from '../../protocol/messages.ts';
import type { ExplainedStatus } from '../../protocol/status.ts';
import { computed } from '../learning/computed.ts';
import type { Learner } from '../learning/learner.ts';
import type { Learning } from '../learning/learning.ts';
import { uniform } from '../uniform.ts';
import type { Connection } from './connection.ts';
import type { ExchangeCosts, SimulatedIsland, WorldOutcome } from './description.ts';
import { Inbox } from './inbox.ts';
import type { IslandHome } from './living-home.ts';
import {
  BESIDE_UPDATE_BYTES,
  type DirectWay,
  MESSAGE_BYTES,
  type Member,
  type Sending,
  type Sent,
  type Upstream,
} from './member.ts';
import { type Occupation, TimeSheet } from './time-sheet.ts';
import type { Timeline } from './timeline.ts';

const HOME_MS = 5 * 60_000;
/** Before it dials a coordinator again that has closed the connection. */
const REDIAL_MS = 500;
/** Series of chance. */
const FAILURES = 17;

/** What an island says of a contribution that stays with it until others ask for its chunks, and what it says of each. */
const OFFER_BYTES = 210;
const CHUNK_BYTES = 105;

const NO_COSTS: ExchangeCosts = { packMs: 0, openMs: 0, takeMs: 0 };

type Evaluate = CoordinatorMessage & { readonly kind: 'evaluate' };

export interface IslandParts {
  readonly described: SimulatedIsland;
  readonly connection: Connection;
  readonly upstream: Upstream;
  readonly timeline: Timeline;
  readonly fragments: readonly Fragment[];
  readonly tokensPerStep: number;
  readonly learning: Learning | undefined;
  readonly home: IslandHome | undefined;
  /** How often it says how far it is. */
  readonly reportMs: number;
  /** Told when it begins to send a contribution. */
  readonly handsIn?: () => void;
}

/** What surrounds the real island's machine: its connection, its home, failures, and steps that take time. */
export class IslandShell implements Member {
  readonly name: string;
  readonly connection: Connection;
  readonly direct: DirectWay | undefined;
  /** Contributions on their way, one behind the other. */
  #sendings: readonly Sending[] = [];
  readonly #parts: IslandParts;
  readonly #inbox = new Inbox<Sent>((sent) => this.#afterStep(this.connection.unlessBroken(() => this.#heed(sent))));
  #learner: Learner | undefined;
  #state: IslandState = newIsland;
  #failures = 0;
  /** Since it failed, until it is back. */
  #isGone = false;
  /** Why its coordinator lets it train no more, until it does again. */
  #heldFor: string | undefined;
  readonly #timeSheet = new TimeSheet();
  #steps = 0;
  /** Time in steps. */
  #computedMs = 0;
  /** In steps that a failure ended. */
  #lostMs = 0;
  #readyMs: number | undefined;
  #firstStepMs = 0;
  #lastStepMs = 0;
  /** Steps and time of its processes that failed. */
  #before = { steps: 0, computedMs: 0 };
  #stepping = false;
  /** The step that it is in, or was in last: how long it takes, and when it began. */
  #stepMs = 0;
  #steppedMs = 0;
  /** What came during a step, and is heeded at its end. */
  readonly #later: (() => void)[] = [];
  /** Of what it does next: an earlier plan is none any more. */
  #plan = 0;
  #saidMs = 0;
  /** Until then it takes merged parameters, and begins no step. */
  #takesUntilMs = 0;
  /** Of each fragment: how many islands exchange directly in the merge that it is asked for (`island/features/butterfly/direct-link.ts`). */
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

  /** It dials its coordinator. @param seed of what happens to it by chance */
  start(seed: number): void {
    this.#connect();
    const { failures } = this.#parts.described;
    if (failures !== undefined) this.#failLater(seed, failures);
  }

  /** Its owner's rules are looked at again and again. */
  liveAtHome(): void {
    const { timeline, home } = this.#parts;
    if (home === undefined) return;
    this.heedHome();
    timeline.at(timeline.nowMs + HOME_MS, () => this.liveAtHome());
  }

  /** Between two steps its owner's rules stop it, or let it go on. */
  heedHome(): void {
    const { timeline, home } = this.#parts;
    home!.live(timeline.dateMs, this.#computedMsUntilNow);
    const { rest } = home!;
    if (isOtherRest(rest, this.#state.rest)) this.#afterStep(() => this.#tell({ kind: 'ruled', rest }));
  }

  get sending(): Sending | undefined {
    return this.#sendings[0];
  }

  /** Whether it takes part in what the run does now. */
  get isTraining(): boolean {
    return this.#state.training;
  }

  outcome(mergedTokens: number): WorldOutcome['islands'][number] {
    const { home, timeline } = this.#parts;
    home?.live(timeline.dateMs, this.#computedMsUntilNow);
    this.#timePassed();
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

  /** Ever, with steps that it lost, and the one that it is in. */
  get #computedMsUntilNow(): number {
    return this.#computedMs + this.#lostMs + (this.#stepping ? this.#parts.timeline.nowMs - this.#steppedMs : 0);
  }

  /** To be called before what it does changes. */
  #timePassed(): void {
    this.#timeSheet.passed(this.#occupation, this.#parts.timeline.nowMs, this.connection.busyMs);
  }

  get #occupation(): Occupation {
    const { rest } = this.#state;
    if (this.#isGone) return { kind: 'failed' };
    if (this.#stepping) return { kind: 'training' };
    const reason = rest?.reason ?? this.#heldFor;
    return reason === undefined ? { kind: 'idle' } : { kind: 'resting', reason };
  }

  #connect(): void {
    this.#timePassed();
    this.#isGone = false;
    this.#tell({ kind: 'connected' });
    for (const message of this.#parts.upstream.greeting) this.#tell({ kind: 'told', message });
  }

  /** Exponentially apart, as what wears nothing out. */
  #failLater(seed: number, { everyMs, backMs }: NonNullable<SimulatedIsland['failures']>): void {
    const { timeline } = this.#parts;
    const afterMs = -Math.log(1 - uniform(seed, FAILURES, this.#failures)) * everyMs;
    timeline.at(timeline.nowMs + afterMs, () => {
      this.#fail();
      timeline.at(timeline.nowMs + backMs, () => {
        this.#connect();
        this.#failLater(seed, { everyMs, backMs });
      });
    });
  }

  /** Its process is gone with all that it had not handed in. */
  #fail(): void {
    this.#timePassed();
    this.#isGone = true;
    this.#failures++;
    this.#plan++;
    this.connection.break();
    this.#inbox.clear();
    this.#state = newIsland;
    this.#learner = this.#parts.learning?.learner(this.name);
    if (this.#stepping) this.#lostMs += this.#parts.timeline.nowMs - this.#steppedMs;
    this.#stepping = false;
    this.#later.length = 0;
    this.#sendings = [];
    this.#before = { steps: this.#steps, computedMs: this.#computedMs };
    const reason = 'its connection was lost';
    this.#parts.upstream.dispatch({ kind: 'left', island: this.name, reason, because: 'connection-lost' });
  }

  take(sent: Sent): void {
    this.#inbox.take(sent);
  }

  cutOff(): void {
    this.connection.break();
    this.#inbox.clear();
    this.#sendings = [];
    this.#tell({ kind: 'lost' });
    this.#afterWork(REDIAL_MS, () => this.#connect());
  }

  #heed(sent: Sent): void {
    switch (sent.kind) {
      case 'message': {
        const { message } = sent;
        if (message.kind === 'pull') this.#exchanging.set(message.fragment, message.direct ?? 0);
        this.#tell({ kind: 'told', message });
        if (message.kind === 'start') this.#heldFor = undefined;
        if (message.kind === 'standing' && message.reason === 'thin-downlink') this.#heldFor = message.reason;
        return;
      }
      case 'welcome':
        this.#learner?.assign(sent.shard);
        if (sent.message.job.outer.topology === 'butterfly') this.#listen();
        this.#tell({ kind: 'told', message: sent.message });
        return this.#tell({ kind: 'received', content: { kind: 'preparation' } });
      case 'whole':
        for (const { place, content, parameters } of sent.fragments) {
          this.#tell({ kind: 'told', message: place });
          if (parameters !== undefined && isWanted(this.#state, content))
            this.#learner!.newest[content.fragment] = parameters;
          this.#tell({ kind: 'received', content });
        }
        return;
      case 'merged': {
        const { place, content, parameters } = sent;
        this.#tell({ kind: 'told', message: place });
        this.#tell({ kind: 'received', content });
        const take = (): void => {
          if (parameters !== undefined) this.#learner!.open(content, parameters, isNewerVersion(this.#state, content));
          this.#tell({ kind: 'opened', content });
        };
        return this.#afterWork(this.#exchange.openMs, () => this.#afterStep(take));
      }
    }
  }

  get #exchange(): ExchangeCosts {
    return this.#parts.described.exchange ?? NO_COSTS;
  }

  /** Beside training; lost with its process. */
  #afterWork(tookMs: number, happen: () => void): void {
    if (tookMs === 0) return happen();
    const { timeline } = this.#parts;
    const failures = this.#failures;
    timeline.at(timeline.nowMs + tookMs, () => {
      if (failures === this.#failures) happen();
    });
  }

  #afterStep(happen: () => void): void {
    if (this.#stepping) this.#later.push(happen);
    else happen();
  }

  #tell(event: IslandEvent): void {
    this.#timePassed();
    const { state, effects } = transitionIsland(this.#state, event);
    this.#state = state;
    for (const effect of effects) this.#act(effect);
    // Who held goes on at once if it may.
    if (this.#state.training && !this.#stepping)
      this.#planNext(Math.max(this.#parts.timeline.nowMs, this.#takesUntilMs));
  }

  #act(effect: IslandEffect): void {
    const { upstream, timeline } = this.#parts;
    const { name } = this;
    this.#learner?.perform(effect, this.#state.place);
    switch (effect.kind) {
      case 'resume': {
        const { holds } = effect;
        return this.#say(() => upstream.dispatch({ kind: 'joined', island: name, key: name, invitation: null, holds }));
      }
      case 'prepare':
        return this.#tell({ kind: 'prepared', restored: null, clocks: null, place: this.#state.place });
      case 'send': {
        const { message } = effect;
        if (message.kind === 'standing') {
          const { kind, due, ...standing } = message;
          return this.#say(() =>
            upstream.dispatch({ kind, island: name, standing, due, ...returnDelay(standing, timeline.dateMs / 1_000) }),
          );
        }
        if (message.kind !== 'due' && message.kind !== 'ready') return;
        if (message.kind === 'ready') this.#readyMs ??= timeline.nowMs;
        return this.#say(() => upstream.dispatch({ ...message, island: name }));
      }
      case 'take':
        this.#takesUntilMs = Math.max(this.#takesUntilMs, timeline.nowMs) + this.#exchange.takeMs;
        return;
      case 'contribute':
        return this.#afterWork(this.#exchange.packMs, () => this.#contribute(effect));
      case 'evaluate':
        for (const part of effect.message.parts) this.#evaluate(effect.message, part);
        return;
      case 'save':
        return this.#say(() => upstream.dispatch({ kind: 'saved', island: name, checkpoint: effect.checkpoint }));
      default:
        return;
    }
  }

  /** It answers other islands, and the coordinator tries whether they reach it. */
  #listen(): void {
    const { upstream, timeline, described } = this.#parts;
    if (this.direct === undefined || described.isReached === false) return;
    const reached = this.connection.unlessBroken(() =>
      upstream.dispatch({ kind: 'reachable', island: this.name, reach: 'open' }),
    );
    this.#say(() => timeline.at(timeline.nowMs + described.roundTripMs, reached));
  }

  #say(arrive: () => void, ready?: Promise<unknown>): void {
    this.connection.sendUp(MESSAGE_BYTES, arrive, ready);
  }

  #contribute(effect: IslandEffect & { readonly kind: 'contribute' }): void {
    const { upstream, fragments, handsIn } = this.#parts;
    const { fragment, version, round, steps, tokens } = effect.content;
    const { elements } = fragments[fragment]!;
    const islands = this.#exchanging.get(fragment) ?? 0;
    const isOffered = islands > 0;
    if (this.#sendings.some((each) => each.fragment === fragment && each.round === round && !each.isOffered)) return;
    const bytes = isOffered
      ? OFFER_BYTES + CHUNK_BYTES * chunkCount(elements, islands)
      : codecFor(effect.thrifty ?? this.#state.work!.outer.upCodec, fragments[fragment]!).mostBytes +
        BESIDE_UPDATE_BYTES.up;
    const update = this.#learner && computed(this.#learner.handIn(effect));
    const arrive = (): void => {
      this.#sendings = this.#sendings.slice(1);
      const counts = { island: this.name, fragment, version, round, steps, tokens };
      upstream.contribute({ ...counts, ...(isOffered ? { isOffered } : {}) }, update?.result);
    };
    handsIn?.();
    const passage = this.connection.sendUp(bytes, arrive, update?.ready);
    this.#sendings = [...this.#sendings, { fragment, round, isOffered, passage }];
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
    this.#say(answer, measured?.ready);
  }

  #planNext(atMs: number): void {
    const plan = ++this.#plan;
    this.#parts.timeline.at(atMs, () => {
      if (plan === this.#plan) this.#live();
    });
  }

  #live(): void {
    const { nowMs } = this.#parts.timeline;
    this.#timePassed();
    if (this.#stepping) this.#finishStep();
    for (let next = this.#later.shift(); next !== undefined; next = this.#later.shift()) next();
    if (this.#takesUntilMs > nowMs) {
      this.#stepping = false;
      return this.#planNext(this.#takesUntilMs);
    }
    const { state, activity: next } = activity(this.#state, nowMs);
    this.#state = state;
    this.#stepping = next.kind === 'step';
    if (next.kind === 'step') {
      if (this.#steps === 0) this.#firstStepMs = nowMs;
      this.#steppedMs = nowMs;
      this.#stepMs = this.#nextStepMs / (this.#parts.home?.speedShare ?? 1);
      this.#planNext(nowMs + this.#stepMs);
    } else if (Number.isFinite(next.untilMs)) this.#planNext(next.untilMs);
  }

  get #nextStepMs(): number {
    const { stepMs } = this.#parts.described;
    return typeof stepMs === 'number' ? stepMs : stepMs[this.#steps % stepMs.length]!;
  }

  #finishStep(): void {
    const { timeline, tokensPerStep, reportMs } = this.#parts;
    const tokens = this.#learner?.step(this.#state.place) ?? tokensPerStep;
    this.#stepping = false;
    this.#steps++;
    this.#computedMs += this.#stepMs;
    this.#lastStepMs = timeline.nowMs;
    if (timeline.nowMs - this.#saidMs >= reportMs) this.#reportProgress();
    this.#tell({ kind: 'stepped', tokens, stepMs: this.#stepMs });
  }

  #reportProgress(): void {
    const { timeline, upstream, tokensPerStep } = this.#parts;
    this.#saidMs = timeline.nowMs;
    // Each process counts from its own beginning.
    const step = this.#steps - this.#before.steps;
    const computeS = (this.#computedMs - this.#before.computedMs) / 1_000;
    const progress = { ...NO_PROGRESS, step, tokens: step * tokensPerStep, computeS };
    this.#say(() => upstream.dispatch({ kind: 'progress', island: this.name, progress }));
  }
}

/** Whether an island says it again: another reason, or another time at which it comes back. */
const isOtherRest = (now: ExplainedStatus | null, before: ExplainedStatus | null): boolean =>
  now?.reason !== before?.reason || now?.next?.atS !== before?.next?.atS;
