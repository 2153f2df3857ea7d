import { Timeline } from '../../src/api/simulate/core/timeline.ts';
import { placeMessage, simulatedHandshake, simulatedWelcome } from '../../src/api/simulate/world/messages.ts';
import type { Effect, Event, RunRecord } from '../../src/coordinator/core/events.ts';
import { maxUpdateNorm } from '../../src/coordinator/core/faults/index.ts';
import { returnedTo, type TrainingProgress } from '../../src/coordinator/core/faults/rollback.ts';
import { initialState } from '../../src/coordinator/core/lifecycle/phases.ts';
import { HeartbeatMonitor, timeoutReason } from '../../src/coordinator/core/membership/heartbeats.ts';
import { islandOf } from '../../src/coordinator/core/membership/roster.ts';
import { isConsistent } from '../../src/coordinator/core/merge/claims.ts';
import { deadlineMs } from '../../src/coordinator/core/merge/merging.ts';
import { has } from '../../src/coordinator/core/persistent-map.ts';
import { isAwaited } from '../../src/coordinator/core/schedule/schedule.ts';
import type { Island, RunSettings, RunState } from '../../src/coordinator/core/state.ts';
import { isOver, runStepOf } from '../../src/coordinator/core/state.ts';
import { recover } from '../../src/coordinator/recovery.ts';
import { transition } from '../../src/coordinator/state-machine.ts';
import type { CommittedMerge, History, LoggedEvent } from '../../src/coordinator/store/run-store.ts';
import { recordOf } from '../../src/coordinator/store/run-store.ts';
import { STRATEGIES } from '../../src/exchange/outer/strategies.ts';
import type { CodecName } from '../../src/exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../src/exchange/protocol/frame.ts';
import { type IslandMessage, NO_PROGRESS } from '../../src/exchange/protocol/messages.ts';
import { explainedStatus } from '../../src/exchange/protocol/status.ts';
import { isNewerVersion } from '../../src/island/core/rounds.ts';
import { type IslandEffect, type IslandEvent, type IslandState, newIsland } from '../../src/island/core/state.ts';
import { activity, isWanted } from '../../src/island/core/state-machine.ts';
import { maySleep } from '../../src/island/features/energy/pause.ts';
import { transitionIsland } from '../../src/island/features/table.ts';
import type { Random } from '../../src/util/random.ts';
import type { Claim, Known, Lie } from './liars.ts';
import { IslandNumbers, type Numbers, PART_TOKENS } from './numbers.ts';
import { checkTallies } from './tallies.ts';

/**
 * A deterministic simulation of the coordinator's and islands' state machines, with separate clocks, links that delay
 * and break, and processes that crash and restart, all driven by one seed. It counts each step, to detect any that is
 * merged twice.
 *
 * The event queue and the messages are the simulator's. The drivers are separate: these add a store, an effect queue,
 * leases and polling, so that a fault can strike between any two of their actions.
 */
export interface WorldOptions {
  readonly settings: RunSettings;
  readonly islands: number;
  /** Island names, instead of numbered ones. */
  readonly names?: readonly string[];
  readonly random: Random;
  readonly stepMs: (island: string) => number;
  /** Fault probabilities per island step, and per 10 ms of the coordinator. */
  readonly chances?: Partial<Chances>;
  /** How an island follows leases, in a run whose coordinator assigns the work. */
  readonly followsOf?: (island: string) => Island['follows'];
  /** The relay that an island is behind. */
  readonly relayOf?: (island: string) => string | undefined;
  readonly lies?: Readonly<Record<string, Lie>>;
  /** New settings at each coordinator restart, which simulate an upgrade and also apply to replay. */
  readonly upgrade?: (kills: number) => Pick<WorldOptions, 'settings'>;
  /** Real tensors, if the test checks values (`numbers.ts`). */
  readonly numbers?: Numbers;
  /** An island's uplink bandwidth, if slow; it determines upload times. */
  readonly uplinkOf?: (island: string) => number | undefined;
  /** Tokens per evaluation part; defaults to {@link PART_TOKENS}. */
  readonly partTokens?: readonly number[];
  /** The validation loss that an island reports; defaults to 3. */
  readonly lossOf?: (island: string, runStep: number) => number;
  /** The overlap that an island is offered for its next round (`outer.adaptiveOverlap`). */
  readonly overlapOf?: (island: string) => { readonly overlapSteps?: number };
  /** The overlap that its pulls allow. */
  readonly uploadOverlapOf?: (island: string) => { readonly overlapSteps?: number };
  /** Scored tokens in an island's step, by step number; defaults to all. */
  readonly stepTokens?: (step: number) => number;
}

export interface Chances {
  /** An island crashes, and later restarts without state. */
  readonly crash: number;
  /** An island's connection breaks; it keeps training and reconnects. */
  readonly cut: number;
  /** A link stalls for a while, unnoticed by either side. */
  readonly stall: number;
  /** A message is delivered again later. */
  readonly duplicate: number;
  /** The coordinator is killed, and later restarts from its committed state. */
  readonly kill: number;
  /** The coordinator's clock jumps ahead. */
  readonly jump: number;
  /** An island's owner pauses it; after uploading, it may also disconnect. */
  readonly rest: number;
}

const NONE: Chances = { crash: 0, cut: 0, stall: 0, duplicate: 0, kill: 0, jump: 0, rest: 0 };

interface SimIsland {
  readonly name: string;
  alive: boolean;
  /** The number of its connection. Messages on an earlier one are lost. */
  connection: number;
  connected: boolean;
  stalledUntilMs: number;
  state: IslandState;
  nextMs: number;
  stepping: boolean;
  /** Its total steps and, by fragment, the step at which its counters last restarted. */
  steps: number;
  begun: number[];
  longestHoldMs: number;
  heldSinceMs: number | null;
  /** The fragment that it last blocked on. */
  heldFor?: number;
  readonly lie: Lie | undefined;
  /** For a malicious island: the latest evaluation that it knows, and when it last connected. */
  evaluation: number;
  connectedMs: number;
  numbers: IslandNumbers | undefined;
  /** Messages queued while it prepares. */
  waiting: (() => void)[] | undefined;
  /** Messages queued until the end of its current step. */
  later: (() => void)[];
  /** Until when its owner's policy pauses it; 0 if it is not paused. */
  restsUntilMs: number;
  restsSinceMs: number;
  isRuled: boolean;
  asleep: boolean;
}

/** As in the server, an effect applies only to the connections that existed when it was decided. */
interface Decision {
  readonly effect: Effect;
  readonly state: RunState;
  readonly seq: number;
  readonly connections: ReadonlyMap<string, number>;
}

/** The range [from, to) of an island's steps that one update covers. */
interface Work {
  readonly from: number;
  readonly to: number;
}

/** The run shape that is passed to strategies. */
export const SHAPE = { islands: 3, steps: 50, inner: 'adamw' } as const;
const TOKENS = 100;
/** Announced in the handshake only; leases expire by `settings.leaseMs`. */
const LEASE_S = 10;
/** The probability that a relay fails to deliver its sum. */
const LOST_SUMS = 0.05;

export const settingsFor = (
  change: Partial<RunSettings['outer']> = {},
  rest: Partial<RunSettings> = {},
): RunSettings => ({
  outer: { ...STRATEGIES.fedavg(SHAPE), innerSteps: 10, graceS: 5, ...change },
  steps: 50,
  tokensPerStep: TOKENS,
  expectedIslands: 3,
  stop: {},
  evaluation: { everyMerges: 2, parts: 2 },
  checkpointEveryMerges: 2,
  leaseMs: 4_000,
  gatherMs: 60_000,
  ...rest,
});

export class World {
  options: WorldOptions;
  readonly records: RunRecord[] = [];
  readonly merges: (Effect & { kind: 'merge' })[] = [];
  readonly islands: SimIsland[];
  state: RunState;
  /** Observes islands' effects. */
  watch: (island: Pick<SimIsland, 'name' | 'steps'>, effect: IslandEffect) => void = () => {};
  /** Observes islands' events and polls; `untilMs` is null while an island trains. */
  heard: (island: string, event: IslandEvent, effects: readonly IslandEffect[]) => void = () => {};
  asked: (island: string, atMs: number, untilMs: number | null) => void = () => {};
  committed: (merge: Effect & { kind: 'merge' }) => void = () => {};
  /** The world's time; the coordinator's clock may be ahead of it. */
  nowMs = 0;
  end: (Effect & { kind: 'end' }) | undefined;
  kills = 0;
  /** Butterfly reductions, including failed ones. */
  readonly reductions: { readonly lost: readonly string[] | null }[] = [];
  /** Secure sums that were unmasked, and the pulls for masked updates. */
  readonly unmasks: (Effect & { kind: 'unmask' })[] = [];
  readonly asks: { readonly island: string; readonly sites: number; readonly round: number }[] = [];
  /** Restarts at which merge records overrode the replay. */
  upgrades = 0;
  readonly #chances: Chances;
  #heartbeats: HeartbeatMonitor;
  /** Messages in flight. */
  readonly #timeline = new Timeline();
  #lastArrivalMs = new Map<string, number>();
  /** Each island's connection as the coordinator knows it; a crash may go unnoticed for a while. */
  #accepted = new Map<string, number>();
  #aheadMs = 0;
  /** The coordinator's incarnation. Events for an earlier one are dropped. */
  #life = 0;
  #downUntilMs = 0;
  #effects: Decision[] = [];
  #busyUntilMs = 0;
  #seq = 0;
  /** Buffered events, which a kill may lose. */
  #pending: LoggedEvent[] = [];
  #store: {
    checkpoint: History['checkpoint'];
    sessions: History['sessions'];
    saved: NonNullable<History['checkpoint']>[];
  };
  #log: LoggedEvent[] = [];
  #committed: CommittedMerge[] = [];
  readonly #work = new Map<string, Work>();
  /** The merged step ranges, by island and fragment. */
  readonly #ledger = new Map<string, Work[]>();

  constructor(options: WorldOptions) {
    this.options = options;
    this.#chances = { ...NONE, ...options.chances };
    this.state = initialState(options.settings);
    this.#heartbeats = new HeartbeatMonitor(options.settings.leaseMs);
    this.#store = { checkpoint: undefined, sessions: [{ seq: 0, settings: options.settings }], saved: [] };
    const names = options.names ?? Array.from({ length: options.islands }, (_, i) => `island-${i + 1}`);
    this.islands = names.map((name) => ({
      name,
      alive: false,
      connection: 0,
      connected: false,
      stalledUntilMs: 0,
      state: newIsland,
      nextMs: 0,
      stepping: false,
      steps: 0,
      begun: [],
      longestHoldMs: 0,
      heldSinceMs: null,
      lie: Object.hasOwn(options.lies ?? {}, name) ? options.lies![name] : undefined,
      evaluation: 0,
      connectedMs: 0,
      numbers: undefined,
      waiting: undefined,
      later: [],
      restsUntilMs: 0,
      restsSinceMs: 0,
      isRuled: false,
      asleep: false,
    }));
  }

  run(limitMs = 3_600_000): this {
    for (; this.end === undefined && this.nowMs < limitMs; this.nowMs += 10) {
      this.#coordinate();
      this.#timeline.runUntil(this.nowMs);
      for (const island of this.islands) this.#live(island);
    }
    return this;
  }

  get runStep(): number {
    return runStepOf(this.state);
  }

  /** Steps that were merged into fragment 0, of all islands. */
  get mergedSteps(): number {
    return [...this.#ledger].reduce(
      (sum, [key, works]) => sum + (key.endsWith(' 0') ? works.reduce((s, w) => s + w.to - w.from, 0) : 0),
      0,
    );
  }

  dispatch(event: Event): void {
    if (isOver(this.state.phase) && event.kind !== 'recovered') return;
    const { state, effects } = transition(this.options.settings, this.state, event, this.#clockMs);
    checkTallies(state);
    const decided = effects.length > 0 || state !== this.state;
    this.state = state;
    if (decided) this.#pending.push({ seq: ++this.#seq, atMs: this.#clockMs, event });
    const connections = new Map(this.#accepted);
    for (const effect of effects) this.#effects.push({ effect, state, seq: this.#seq, connections });
    this.#perform();
  }

  get #numbers(): Numbers | undefined {
    return this.options.numbers;
  }

  get #clockMs(): number {
    return this.nowMs + this.#aheadMs;
  }

  #chance(kind: keyof Chances): boolean {
    return this.#chances[kind] > 0 && this.options.random.uniform() < this.#chances[kind];
  }

  // The coordinator's process.

  #coordinate(): void {
    if (this.#downUntilMs > 0) {
      if (this.nowMs < this.#downUntilMs) return;
      this.#downUntilMs = 0;
      this.#recover();
    }
    if (this.#chance('kill')) return this.#kill();
    if (this.#chance('jump')) this.#aheadMs += this.options.random.integer(30_000);
    this.#perform();
    const deadline = deadlineMs(this.options.settings, this.state);
    if (deadline !== undefined && deadline <= this.#clockMs) this.dispatch({ kind: 'tick' });
    if (this.nowMs % 250 !== 0) return;
    for (const { island, silentMs } of this.#heartbeats.expire(this.#clockMs)) {
      const connection = this.#accepted.get(island);
      this.#accepted.delete(island);
      this.dispatch({ kind: 'left', island, reason: timeoutReason(silentMs), because: 'lease-expired' });
      if (this.islands.some((i) => i.name === island && i.connection === connection)) this.#cut(island);
    }
    this.dispatch({ kind: 'tick' });
    this.#flush();
  }

  #flush(): void {
    this.#log.push(...this.#pending);
    this.#pending = [];
  }

  #kill(): void {
    this.kills++;
    this.#life++;
    this.#downUntilMs = this.nowMs + 10 * (1 + this.options.random.integer(200));
    this.#pending = [];
    this.#effects = [];
    this.#busyUntilMs = 0;
    this.#aheadMs = 0;
    for (const { name } of this.islands) this.#cut(name);
    this.#accepted.clear();
    this.#heartbeats = new HeartbeatMonitor(this.options.settings.leaseMs);
  }

  /** Restarts the coordinator as the host does. */
  #recover(): void {
    this.options = { ...this.options, ...this.options.upgrade?.(this.kills) };
    const { settings } = this.options;
    const sessions = this.#store.sessions.map((session) => ({ ...session, settings }));
    const recovery = recover({ ...this.history, sessions })!;
    this.upgrades += recovery.records.filter(({ kind }) => kind === 'took-records').length;
    this.#log = this.#log.filter(({ seq }) => seq <= recovery.seq);
    this.#seq = recovery.seq;
    this.#store.sessions = [...sessions, { seq: this.#seq, settings: this.options.settings }];
    this.state = recovery.state;
    this.#numbers?.recover(
      this.#store.checkpoint?.id,
      this.state.fragments.map(({ version }) => version),
      recovery.merges,
    );
    for (const [fragment, { version, lengths }] of this.state.fragments.entries()) {
      if (version > 0 && lengths.length === 0) throw new Error(`fragment ${fragment} came back without its lengths`);
      const newest = Math.max(0, ...this.#committed.filter((m) => m.fragment === fragment).map((m) => m.version));
      // The tail average is a version too.
      const isSettled = this.state.settled === this.state.merges;
      if (version !== newest + (isSettled ? 1 : 0))
        throw new Error(`fragment ${fragment} came back at version ${version}, not ${newest}`);
    }
    this.dispatch({ kind: 'recovered', trainedMs: recovery.trainedMs });
    this.#flush();
  }

  /** The contents of the store. */
  get history(): History {
    const since = this.#store.checkpoint?.seq ?? 0;
    const { checkpoint, sessions } = this.#store;
    return {
      checkpoint,
      sessions,
      events: this.#log.filter(({ seq }) => seq > since),
      merges: this.#committed.filter(({ seq }) => seq > since),
    };
  }

  #perform(): void {
    while (this.#effects.length > 0 && this.nowMs >= this.#busyUntilMs) {
      const next = this.#effects[0]!;
      if (next.effect.kind === 'merge' && this.#busyUntilMs === 0) {
        // A merge takes time, during which the process may be killed.
        this.#busyUntilMs = this.nowMs + 10 * this.options.random.integer(8);
        if (this.nowMs < this.#busyUntilMs) return;
      }
      this.#busyUntilMs = 0;
      this.#effects.shift();
      this.#do(next);
    }
  }

  #do(decision: Decision): void {
    const { effect, state, seq } = decision;
    switch (effect.kind) {
      case 'record':
        this.records.push(effect.record);
        if (effect.record.kind === 'evaluation')
          this.#numbers?.checkLoss(state, this.options.settings.evaluation.parts);
        return;
      case 'end':
        this.end = effect;
        return;
      case 'merge':
        return this.#merge(effect, decision);
      case 'verify':
        return this.dispatch({ kind: 'verified' });
      case 'recover':
        return this.dispatch({ kind: 'recovery-impossible' });
      case 'settle':
        return this.#numbers?.settle();
      case 'send-state':
        return this.#sendState(effect, decision);
      case 'show':
        return this.#sendWhole(effect, decision);
      case 'send':
        return this.#down(effect.island, decision, { kind: 'told', message: effect.message });
      case 'save':
        this.#numbers?.save(effect.checkpoint);
        this.#store.saved.push({ id: effect.checkpoint, seq, state, blobs: {}, islandsSaved: true, missing: [] });
        return;
      case 'commit':
        this.#store.checkpoint = this.#store.saved.find(({ id }) => id === effect.checkpoint) ?? this.#store.checkpoint;
        return;
      case 'disconnect':
        return this.#cut(effect.island);
      case 'relieve': {
        // The server ends a hand-over when its uploads are complete, or time out.
        const life = this.#life;
        this.#down(effect.island, decision, { kind: 'told', message: { kind: 'relieve' } });
        return this.#post('relieve', () => {
          if (this.#life !== life) return;
          this.#down(effect.island, decision, { kind: 'told', message: { kind: 'released' } });
          this.dispatch({ kind: 'handed-over', name: effect.island });
        });
      }
      case 'sum': {
        const { fragment, session, regions } = effect;
        const life = this.#life;
        const lost = regions.filter(() => this.options.random.uniform() < LOST_SUMS).flatMap(({ members }) => members);
        this.#post('sum', () => {
          if (this.#life === life && this.#downUntilMs === 0)
            this.dispatch({ kind: 'summed', fragment, session, lost: lost.map(({ island }) => island) });
        });
        return;
      }
      case 'reduce': {
        const life = this.#life;
        const { fragment, version, contributions } = effect;
        const isWhole = this.options.random.uniform() < 0.8;
        const gone = contributions.filter(({ isOffered }) => isOffered && this.options.random.uniform() < LOST_SUMS);
        const lost = isWhole ? gone.map(({ island }) => island) : null;
        this.reductions.push({ lost });
        this.#post('reduce', () => {
          if (this.#life === life && this.#downUntilMs === 0)
            this.dispatch({ kind: 'reduced', fragment, version, lost });
        });
        return;
      }
      case 'unmask': {
        const life = this.#life;
        const { fragment, sum } = effect;
        this.unmasks.push(effect);
        this.#flush();
        this.#post('unmask', () => {
          if (this.#life === life && this.#downUntilMs === 0)
            this.dispatch({ kind: 'unmasked', fragment, session: sum.session, masks: true });
        });
        return;
      }
    }
  }

  #merge(effect: Effect & { kind: 'merge' }, decision: Decision): void {
    const { state, seq } = decision;
    const { fragment, version, weights, receivers } = effect;
    this.merges.push(effect);
    this.committed(effect);
    this.#flush();
    const what = recordOf(effect, state, (island) => `of ${island}`);
    // Round-trips through JSON, as the store does.
    this.#committed.push(JSON.parse(JSON.stringify({ seq, fragment, version, blob: '', what })));
    for (const { island, weight } of effect.contributions) if (weight > 0) this.#credit(island, fragment, state);
    const encoded = this.#numbers?.merge(fragment, version, weights, effect.waiting, effect.rates);
    for (const island of receivers) this.#sendMerged(island, fragment, encoded, decision);
  }

  #sendMerged(island: string, fragment: number, encoded: EncodedFragment | undefined, decision: Decision): void {
    const { state } = decision;
    const { version, runStep } = state.fragments[fragment]!;
    const place = placeMessage(this.options.settings, state, fragment, island);
    this.#down(island, decision, { kind: 'told', message: { ...place, ...this.options.overlapOf?.(island) } });
    const { form, codec } = encoded ?? { form: 'parameters', codec: 'f32' };
    const content = { kind: 'merged', fragment, version, runStep, form, codec } as const;
    this.#down(island, decision, { kind: 'received', content }, (to) => {
      if (encoded !== undefined) to.numbers!.encoded.set(`${fragment}:${version}`, encoded);
    });
  }

  /** Asserts that no honest island's step is in two merges of a fragment. */
  #credit(island: string, fragment: number, state: RunState): void {
    if (this.options.lies?.[island] !== undefined) return;
    const round = islandOf(state.islands, island)!.merged[fragment]!;
    const work = this.#work.get(`${island} ${fragment} ${round}`)!;
    const key = `${island} ${fragment}`;
    const before = this.#ledger.get(key) ?? [];
    if (before.some((other) => work.from < other.to && other.from < work.to))
      throw new Error(`${key}: steps ${work.from} to ${work.to} were merged before`);
    this.#ledger.set(key, [...before, work]);
  }

  #sendState(effect: Effect & { kind: 'send-state' }, decision: Decision): void {
    const { island, fragments } = effect;
    const welcome = simulatedWelcome(this.options.settings, [], fragments);
    this.#down(island, decision, { kind: 'told', message: welcome });
    this.#down(island, decision, { kind: 'received', content: { kind: 'preparation' } });
    this.#sendWhole(effect, decision);
  }

  #sendWhole(
    { island, fragments, state }: Effect & { readonly kind: 'send-state' | 'show' },
    decision: Decision,
  ): void {
    for (const fragment of fragments) {
      const { version, runStep } = state.fragments[fragment]!;
      const place = placeMessage(this.options.settings, state, fragment, island);
      this.#down(island, decision, { kind: 'told', message: { ...place, ...this.options.overlapOf?.(island) } });
      // The latest version, since all earlier effects are done.
      const whole = this.#numbers?.aggregation.array('parameters', fragment).slice();
      const content = { kind: 'global', fragment, version, runStep } as const;
      this.#down(island, decision, { kind: 'received', content }, (to) => {
        if (whole !== undefined && isWanted(to.state, content)) to.numbers!.came(fragment, whole);
      });
    }
  }

  // The network: what is sent on one connection arrives in order, after delays, or not at all.

  /** @param connection null for an event that is not ordered behind any other */
  #post(connection: string | null, deliver: () => void, sendMs = 0): void {
    const delayMs = 5 + this.options.random.uniform() * 200;
    const lastMs = connection === null ? 0 : (this.#lastArrivalMs.get(connection) ?? 0);
    const atMs = Math.max(this.nowMs + delayMs, lastMs) + sendMs;
    if (connection !== null) this.#lastArrivalMs.set(connection, atMs);
    this.#timeline.at(atMs, deliver);
  }

  /** @param first runs in the island's session before its state machine gets the event */
  #down(name: string, { connections }: Decision, sent: IslandEvent, first: (to: SimIsland) => void = () => {}): void {
    const isPull = sent.kind === 'told' && sent.message.kind === 'pull';
    const event = isPull ? { ...sent, message: { ...sent.message, ...this.options.uploadOverlapOf?.(name) } } : sent;
    const island = this.islands.find((i) => i.name === name)!;
    const connection = this.#accepted.get(name);
    if (connection === undefined || connections.get(name) !== connection) return;
    const deliver = (): void =>
      this.#onLine(island, connection, () => {
        if (island.waiting !== undefined) return void island.waiting.push(deliver);
        if (island.stepping) return void island.later.push(deliver);
        first(island);
        this.#tell(island, event);
      });
    this.#post(`${name} down ${connection}`, deliver);
  }

  /** @param said the event, or a function that produces it on arrival */
  #up(island: SimIsland, said: Event | (() => Event | undefined), sendMs = 0): void {
    const { connection, name } = island;
    const life = this.#life;
    const deliver = (): void =>
      this.#onLine(island, connection, () => {
        if (this.#accepted.get(name) !== connection || this.#life !== life || this.#downUntilMs > 0) return;
        this.#heartbeats.seen(name, this.#clockMs);
        const event = typeof said === 'function' ? said() : said;
        if (event !== undefined) this.dispatch(event);
      });
    if (!island.connected) return;
    // Messages can overtake an upload between its frames.
    this.#post(`${name} ${sendMs > 0 ? 'update' : 'up'} ${connection}`, deliver, sendMs);
    if (island.lie?.repeats === true || this.#chance('duplicate')) this.#post(null, deliver);
  }

  /** Delivers only if the connection is still open. */
  #onLine(island: SimIsland, connection: number, deliver: () => void): void {
    if (island.alive && island.connection === connection) deliver();
  }

  /** Delays everything that is sent from now on. */
  #stall(island: SimIsland): void {
    island.stalledUntilMs = this.nowMs + this.options.random.integer(8_000);
    for (const direction of ['up', 'down']) {
      const line = `${island.name} ${direction} ${island.connection}`;
      this.#lastArrivalMs.set(line, Math.max(this.#lastArrivalMs.get(line) ?? 0, island.stalledUntilMs));
    }
  }

  /** Breaks a connection; both sides notice after a delay. */
  #cut(name: string): void {
    const island = this.islands.find((i) => i.name === name)!;
    if (!island.connected) return;
    const { connection } = island;
    const life = this.#life;
    island.connected = false;
    this.#post(`${name} cut ${connection}`, () => {
      if (this.#life === life && this.#downUntilMs === 0 && this.#accepted.get(name) === connection) {
        this.#accepted.delete(name);
        this.#heartbeats.end(name);
        this.dispatch({ kind: 'left', island: name, reason: 'connection closed', because: 'connection-lost' });
      }
      if (!island.alive || island.connection !== connection) return;
      island.connection++;
      this.#tell(island, { kind: 'lost' });
      if (island.asleep) return;
      this.#reconnect(island);
    });
  }

  #reconnect(island: SimIsland): void {
    const { connection } = island;
    this.#post(`${island.name} reconnect ${connection}`, () => {
      if (!island.alive || island.connection !== connection || island.connected) return;
      if (this.#downUntilMs > 0) return this.#reconnect(island);
      island.connection++;
      island.connected = true;
      island.stalledUntilMs = 0;
      this.#connected(island);
    });
  }

  // Islands' processes.

  #connected(island: SimIsland): void {
    this.#tell(island, { kind: 'connected' });
    for (const message of simulatedHandshake(LEASE_S)) this.#tell(island, { kind: 'told', message });
  }

  #tell(island: SimIsland, event: IslandEvent): void {
    const before = island.state;
    const { state, effects } = transitionIsland(before, event);
    island.state = state;
    this.heard(island.name, event, effects);
    // Carried-over work may make an island due again at once, for another merge.
    const { carryOver, exactOverlap } = this.options.settings.outer;
    if (event.kind === 'opened' && (carryOver || exactOverlap)) island.heldSinceMs = null;
    for (const [fragment, clock] of state.clocks.entries())
      if (clock.round !== before.clocks[fragment]?.round) island.begun[fragment] = island.steps;
    for (const effect of effects) {
      this.watch(island, effect);
      this.#act(island, effect, before);
    }
  }

  #act(island: SimIsland, effect: IslandEffect, before: IslandState): void {
    const { name } = island;
    switch (effect.kind) {
      case 'resume':
        return this.#hello(island, effect.holds);
      case 'send':
        return this.#say(island, effect.message);
      case 'prepare': {
        const waiting: (() => void)[] = [];
        island.waiting = waiting;
        return this.#post(null, () => {
          if (island.waiting !== waiting) return;
          island.numbers?.prepare();
          island.waiting = undefined;
          this.#tell(island, { kind: 'prepared', restored: null, clocks: null, place: island.state.place });
          for (const deliver of waiting) deliver();
        });
      }
      case 'open': {
        const { content } = effect;
        const { connection, numbers } = island;
        const { fragment, version, round } = content;
        const opened = numbers?.open(fragment, version, round);
        const open = (): void => {
          if (!island.alive || island.connection < connection) return;
          if (island.stepping) return void island.later.push(open);
          if (opened !== undefined && isNewerVersion(island.state, content)) numbers!.opened(fragment, opened);
          this.#tell(island, { kind: 'opened', content });
        };
        return this.#post(`${name} opens`, open);
      }
      case 'take':
        return island.numbers?.take(effect.fragment, effect.keep);
      case 'show':
        return island.numbers?.show(effect.content.fragment, effect.content.version, effect.content.round);
      case 'reset':
        return island.numbers?.reset(effect.content.fragment, effect.content.version, effect.content.round);
      case 'rebase':
        return island.numbers?.rebase(effect.fragment, effect.version);
      case 'contribute':
        return this.#contribute(island, effect, before);
      case 'read':
        return island.numbers?.read(effect.fragment);
      case 'evaluate':
        for (const part of effect.message.parts) {
          const { evaluation } = effect.message;
          island.evaluation = evaluation;
          const tokens = this.options.partTokens?.[part] ?? PART_TOKENS;
          const lossSum = island.numbers?.measure(part) ?? (this.options.lossOf?.(name, this.runStep) ?? 3) * tokens;
          this.#say(island, { kind: 'evaluated', evaluation, part, lossSum, tokens });
        }
        return;
      case 'save':
        return this.#up(island, { kind: 'saved', island: name, checkpoint: effect.checkpoint });
      default:
        return;
    }
  }

  #hello(island: SimIsland, holds: (IslandEffect & { kind: 'resume' })['holds']): void {
    const { connection, name } = island;
    const life = this.#life;
    this.#post(`${name} up ${connection}`, () => {
      if (!island.alive || island.connection !== connection || this.#life !== life || this.#downUntilMs > 0) return;
      if (has(this.state.banned, name)) return this.#cut(name);
      this.#accepted.set(name, connection);
      this.#heartbeats.seen(name, this.#clockMs);
      island.connectedMs = this.nowMs;
      const follows = this.options.followsOf?.(name);
      const isSecure = this.options.settings.outer.secureAggregation !== undefined;
      const masking = isSecure ? { masking: { masking: name, signature: '' } } : {};
      this.dispatch({ kind: 'joined', island: name, key: name, invitation: null, holds, follows, ...masking });
      if (this.options.settings.outer.topology === 'butterfly')
        this.#up(island, { kind: 'reachable', island: name, reach: 'near' });
    });
  }

  #say(island: SimIsland, message: IslandMessage): void {
    for (const said of island.lie?.says?.(message, this.#knownBy(island)) ?? [message])
      if (said.kind === 'due' || said.kind === 'ready' || said.kind === 'evaluated') {
        const upBitsPerS = this.options.uplinkOf?.(island.name);
        if (said.kind === 'ready' && upBitsPerS !== undefined)
          this.#up(island, { kind: 'link', island: island.name, upBitsPerS });
        this.#up(island, { ...said, island: island.name });
      } else if (said.kind === 'progress') {
        const { kind, ...progress } = said;
        this.#up(island, { kind, island: island.name, progress });
      } else if (said.kind === 'standing') {
        const { kind, due, ...standing } = said;
        this.#up(island, { kind, island: island.name, standing, due, backInMs: island.restsUntilMs - this.nowMs });
      }
  }

  #knownBy({ state, evaluation }: SimIsland): Known {
    const { settings, random } = this.options;
    return {
      random,
      innerSteps: settings.outer.innerSteps,
      tokensPerStep: TOKENS,
      versions: state.clocks.map(({ version }) => version),
      parts: settings.evaluation.parts,
      evaluation,
    };
  }

  #contribute(
    island: SimIsland,
    { content, stepsSinceRead, thrifty, masked }: IslandEffect & { kind: 'contribute' },
    before: IslandState,
  ): void {
    const { kind: _, ...rest } = content;
    const { fragment, round, steps } = content;
    if (masked !== undefined) this.asks.push({ island: island.name, sites: masked.sum.sites.length, round });
    // With one-step delay, the counters restart at the upload itself.
    const to = island.steps - (stepsSinceRead ?? 0);
    const from = to - steps;
    if (stepsSinceRead === null && before.clocks[fragment]!.round === round && before.clocks[fragment]!.steps !== steps)
      throw new Error('an island hands in other steps than it counted');
    this.#work.set(`${island.name} ${fragment} ${round}`, { from, to });
    const claim = island.lie?.contributes === undefined ? rest : island.lie.contributes(rest, this.#knownBy(island));
    if (claim === null) return;
    const scale = island.lie?.scale ?? 1;
    const length = scale * (0.5 + this.options.random.uniform()) * Math.sqrt(steps);
    const numbers = island.numbers?.contribute(content, stepsSinceRead !== null, thrifty);
    this.#upContribution(island, claim, length, numbers, this.#sendMs(island.name, thrifty));
  }

  /** Like the server's update receiver, measures an update before it becomes an event. */
  #upContribution(island: SimIsland, claim: Claim, given: number, encoded?: EncodedFragment, sendMs = 0): void {
    const { name } = island;
    const arrive = (): Event | undefined => {
      if (!isAwaited(this.options.settings, this.state, { island: name, ...claim })) return undefined;
      // A late update must not enter the merge that is being computed.
      if (encoded !== undefined && this.#effects.length > 0) {
        this.#upContribution(island, claim, given, encoded);
        return undefined;
      }
      const measured = encoded && this.#numbers!.aggregation.contribute(claim.fragment, name, encoded);
      const length = measured?.length ?? given;
      const relay = this.options.relayOf?.(name);
      const event = { kind: 'contributed', island: name, ...claim, length, relay } as const;
      if (!Number.isFinite(length)) {
        this.#cut(name);
        return { kind: 'offended', island: name, reason: 'it holds numbers that are not finite' };
      }
      const { settings } = this.options;
      const claimed = { claimedSteps: claim.steps, claimedTokens: claim.tokens };
      if (!isConsistent(settings, claimed))
        return { ...event, kind: 'left-out', reason: 'more tokens than steps have' };
      const pace = islandOf(this.state.islands, name)!.paces[claim.fragment]!;
      const most = maxUpdateNorm(settings, this.state.fragments[claim.fragment]!, pace, claimed, this.#clockMs);
      if (length > most) return { ...event, kind: 'left-out', reason: 'too long' };
      const { stage } = this.state.fragments[claim.fragment]!;
      const isOffered = stage.kind === 'pulling' && stage.direct?.includes(name) === true;
      return isOffered ? { ...event, isOffered } : event;
    };
    this.#up(island, arrive, sendMs);
  }

  #sendMs(name: string, codec: CodecName | undefined): number {
    const { settings, uplinkOf } = this.options;
    const upBitsPerS = uplinkOf?.(name);
    const [usual, ...thrifty] = settings.upCodecs ?? [];
    if (upBitsPerS === undefined || usual === undefined) return 0;
    const { bytes } = thrifty.find((each) => each.codec === codec) ?? usual;
    return (8_000 * bytes[0]!) / upBitsPerS;
  }

  #lie(island: SimIsland): void {
    const { lie, name } = island;
    if (lie === undefined || !island.connected || this.#accepted.get(name) !== island.connection) return;
    if (this.nowMs - island.connectedMs > (lie.staysMs ?? Number.POSITIVE_INFINITY)) return this.#cut(name);
    if (!island.state.training) return;
    for (const said of lie.volunteers?.(this.#knownBy(island)) ?? [])
      if (said.kind === 'due' || said.kind === 'ready' || said.kind === 'evaluated')
        this.#up(island, { ...said, island: name });
  }

  #live(island: SimIsland): void {
    const { name } = island;
    const { stepMs } = this.options;
    if (this.nowMs < island.nextMs) return;
    if (!island.alive) return this.#start(island);
    if (this.#chance('crash')) return this.#crash(island);
    if (this.#chance('cut')) this.#cut(name);
    if (this.#chance('stall')) this.#stall(island);
    if (island.connected && this.nowMs >= island.stalledUntilMs && this.#accepted.get(name) === island.connection)
      this.#heartbeats.seen(name, this.#clockMs);
    if (island.stepping) this.#finishStep(island);
    this.#mayRest(island);
    this.#lie(island);
    const { state, activity: next } = activity(island.state, this.nowMs);
    // Each fragment has its own grace period, and so has the momentum. One wait may directly follow another.
    const begun = state.clocks.findIndex(
      ({ heldSinceMs }, i) => heldSinceMs !== null && heldSinceMs !== island.state.clocks[i]!.heldSinceMs,
    );
    if (begun >= 0 && begun !== island.heldFor) [island.heldFor, island.heldSinceMs] = [begun, null];
    island.state = state;
    this.asked(island.name, this.nowMs, next.kind === 'step' ? null : next.untilMs);
    island.stepping = next.kind === 'step';
    island.nextMs = this.nowMs + (next.kind === 'step' ? stepMs(name) : 50);
    if (next.kind === 'step') island.heldSinceMs = null;
    else if (island.state.training && next.untilMs !== Number.POSITIVE_INFINITY) {
      island.heldSinceMs ??= this.nowMs;
      island.longestHoldMs = Math.max(island.longestHoldMs, this.nowMs - island.heldSinceMs);
    }
  }

  /** Pauses an island by its owner's policy. */
  rest(name: string, forMs: number): void {
    const island = this.islands.find((i) => i.name === name)!;
    island.restsUntilMs = this.nowMs + forMs;
    island.isRuled = false;
  }

  kill(): void {
    this.#kill();
  }

  /** Whether every decided merge is committed, as the server requires for a restore point or a rollback. */
  get isSettled(): boolean {
    return this.#effects.length === 0 && this.#downUntilMs === 0;
  }

  /** Restarts the coordinator from a snapshot, as the server does for a rollback. */
  rollBack(point: TrainingProgress, state = returnedTo(this.options.settings, this.state, point, 'false work')): void {
    this.#flush();
    this.#store.checkpoint = { id: 'rollback', seq: this.#seq, state, blobs: {}, islandsSaved: false, missing: [] };
    this.#committed.push({ seq: this.#seq, fragment: 0, version: state.fragments[0]!.version, blob: '', what: null });
    this.#kill();
  }

  #mayRest(island: SimIsland): void {
    if (island.restsUntilMs === 0) {
      if (this.#chance('rest')) this.rest(island.name, 10 * this.options.random.integer(3_000));
    } else if (!island.isRuled) {
      // Between two steps.
      island.isRuled = true;
      island.restsSinceMs = this.nowMs;
      // Time spent paused is not time spent waiting for a merge.
      island.heldSinceMs = null;
      this.#tell(island, { kind: 'ruled', rest: explainedStatus('away', 'policy', 'The sun has set.') });
    } else if (this.nowMs >= island.restsUntilMs) {
      island.restsUntilMs = 0;
      const { asleep } = island;
      island.asleep = false;
      this.#tell(island, { kind: 'ruled', rest: null });
      if (asleep && !island.connected) this.#reconnect(island);
    } else if (island.connected && !island.asleep && maySleep(island.state, this.nowMs - island.restsSinceMs)) {
      island.asleep = true;
      this.#cut(island.name);
    }
  }

  #start(island: SimIsland): void {
    Object.assign(island, {
      alive: true,
      restsUntilMs: 0,
      asleep: false,
      connected: true,
      connection: island.connection + 1,
      stalledUntilMs: 0,
      state: newIsland,
      stepping: false,
      nextMs: this.nowMs + 100,
      heldSinceMs: null,
      numbers: this.#numbers && new IslandNumbers(this.#numbers),
      waiting: undefined,
    });
    if (this.#downUntilMs > 0) {
      island.connected = false;
      this.#reconnect(island);
    } else this.#connected(island);
  }

  #crash(island: SimIsland): void {
    const { name, connection } = island;
    island.alive = false;
    island.waiting = undefined;
    island.later = [];
    island.nextMs = this.nowMs + 2_000 + this.options.random.integer(10_000);
    // Half of the crashes close the connection; the others are detected by heartbeat timeout.
    if (this.options.random.uniform() < 0.5) return;
    const life = this.#life;
    this.#post(`${name} up ${connection}`, () => {
      if (this.#life !== life || this.#downUntilMs > 0 || this.#accepted.get(name) !== connection) return;
      this.#accepted.delete(name);
      this.#heartbeats.end(name);
      this.dispatch({ kind: 'left', island: name, reason: 'connection closed', because: 'connection-lost' });
    });
  }

  #finishStep(island: SimIsland): void {
    const { name } = island;
    const { stepMs, settings } = this.options;
    island.steps++;
    island.numbers?.step(this.options.random);
    const tokens = this.options.stepTokens?.(island.steps) ?? TOKENS;
    island.stepping = false;
    this.#tell(island, { kind: 'stepped', tokens, stepMs: stepMs(name) });
    for (const deliver of island.later.splice(0)) deliver();
    if (!settings.outer.stepsBySpeed && settings.measured === undefined) return;
    const computeS = (island.steps * stepMs(name)) / 1000;
    const waitS = Math.max(0, this.nowMs / 1000 - computeS);
    const progress = { ...NO_PROGRESS, step: island.steps, tokens: TOKENS * island.steps, computeS, waitS };
    this.#say(island, { kind: 'progress', ...progress });
  }
}
