import type { Effect, Event } from './core/events.ts';
import { deadlineMs } from './core/merge/merging.ts';
import { timedOutPulls } from './core/merge/pull.ts';
import { isOver, type RunState, trainedMsOf } from './core/state.ts';
import type { ServerOptions } from './server/options.ts';
import { transition } from './state-machine.ts';

type Share = (Event & { readonly kind: 'arriving' })['shares'][number];
type Options = Pick<ServerOptions, 'settings' | 'state' | 'store' | 'nowMs'> &
  Partial<Pick<ServerOptions, 'aggregation'>>;

export interface Outcome {
  readonly effects: readonly Effect[];
  readonly state: RunState;
  /** The event's sequence number in the log; 0 if it was not logged. */
  readonly seq: number;
}

interface Latest {
  readonly progress?: Event;
  readonly standing?: Event;
  readonly energy?: Event;
}

const TICK_MS = 250;

/** Holds the run's state, feeds events and ticks to the pure state machine, and logs those that change the state. */
export class LoggedStateMachine {
  readonly #options: Options;
  readonly #perform: (outcome: Outcome) => void;
  readonly #fail: (error: unknown) => void;
  readonly #arriving: (fragment: number) => readonly Share[];
  readonly #ticker: NodeJS.Timeout;
  #deadline: NodeJS.Timeout | undefined;
  #state: RunState;
  #suspended = false;
  #stopped = false;
  /** The restarts in progress, and the events that wait for them. */
  #holds = 0;
  readonly #held: Event[] = [];
  /** The latest progress, status and energy event per island. They trigger no decision, so they are logged lazily. */
  readonly #latest = new Map<string, Latest>();

  constructor(
    options: Options,
    handlers: {
      readonly perform: (outcome: Outcome) => void;
      readonly failed: (error: unknown) => void;
      /** Called before each regular tick. */
      readonly beforeTick: () => void;
      /** The progress of the uploads in flight for a fragment. */
      readonly arriving: (fragment: number) => readonly Share[];
    },
  ) {
    this.#options = options;
    this.#state = options.state;
    this.#perform = handlers.perform;
    this.#fail = handlers.failed;
    this.#arriving = handlers.arriving;
    const tick = (): void => {
      if (this.#stopped) return;
      handlers.beforeTick();
      this.#tick();
      options.store.flush().catch(handlers.failed);
    };
    // After a stall, timers fire before I/O. `setImmediate` lets pending messages be read before timeouts are checked.
    this.#ticker = setInterval(() => setImmediate(tick), TICK_MS);
  }

  get state(): RunState {
    return this.#state;
  }

  get suspended(): boolean {
    return this.#suspended;
  }

  /** Ignores all further events. */
  suspend(): void {
    this.#suspended = true;
  }

  get isHeld(): boolean {
    return this.#holds > 0;
  }

  /** Freezes the state. Events wait until {@link continueFrom} has been called as often. */
  hold(): void {
    this.logProgress(this.#options.nowMs());
    this.#holds++;
  }

  /** Continues as after a restart of the process, from a state that the store holds as its newest snapshot. */
  continueFrom(state: RunState): void {
    this.#state = state;
    if (--this.#holds > 0) return;
    if (!isOver(state.phase)) this.take({ kind: 'recovered', trainedMs: state.trainedMs });
    if (state.stopRequested) this.take({ kind: 'stop-requested' });
    for (const event of this.#held.splice(0)) this.take(event);
  }

  fail(error: unknown): void {
    this.#fail(error);
  }

  stop(): void {
    this.#stopped = true;
    clearInterval(this.#ticker);
    clearTimeout(this.#deadline);
  }

  take(event: Event): void {
    const isLate = isOver(this.#state.phase) && event.kind !== 'recovered' && event.kind !== 'energy';
    if (this.#suspended || isLate) return;
    if (this.isHeld) return void (event.kind === 'tick' || this.#held.push(event));
    const { settings, nowMs } = this.#options;
    const now = nowMs();
    try {
      const { state, effects } = transition(settings, this.#state, event, now);
      const changed = state !== this.#state;
      // Divergence and the schedule are decided from the islands' progress, so a replay must see the same reports.
      if (state.divergence !== this.#state.divergence || state.schedule !== this.#state.schedule) this.logProgress(now);
      this.#state = state;
      const seq = changed || effects.length > 0 ? this.#log(now, event, effects.length > 0) : 0;
      this.#perform({ effects, state, seq });
      // Other fragments may be ready for their merge as well.
      if (effects.some((effect) => effect.kind === 'merge')) this.take({ kind: 'tick' });
      else if (changed) this.#scheduleDeadline(now);
    } catch (error) {
      this.#fail(error);
    }
  }

  /** Logs the deferred events of the given islands, or of all. */
  logProgress(now: number, islands: Iterable<string> = this.#latest.keys()): void {
    for (const island of islands) {
      const { progress, standing, energy } = this.#latest.get(island) ?? {};
      for (const event of [progress, standing, energy]) if (event !== undefined) this.#options.store.append(now, event);
      this.#latest.delete(island);
    }
  }

  #tick(): void {
    for (const fragment of timedOutPulls(this.#state, this.#options.nowMs())) {
      const shares = this.#arriving(fragment);
      const isEncoding = shares.some(({ encodingAgoMs }) => encodingAgoMs !== undefined);
      const elements = isEncoding ? this.#options.aggregation?.fragments[fragment]?.elements : undefined;
      if (shares.length > 0) this.take({ kind: 'arriving', fragment, shares, ...(elements && { elements }) });
    }
    this.take({ kind: 'tick' });
  }

  /** Schedules an extra tick for a deadline that falls before the next regular one. */
  #scheduleDeadline(now: number): void {
    clearTimeout(this.#deadline);
    const waitMs = (deadlineMs(this.#options.settings, this.#state) ?? Number.POSITIVE_INFINITY) - now;
    if (waitMs < TICK_MS) this.#deadline = setTimeout(() => setImmediate(() => this.#tick()), Math.max(1, waitMs));
  }

  /** Logs an event. Reports that decided nothing are deferred until a merge, or their island joins, leaves or saves. */
  #log(now: number, event: Event, decided: boolean): number {
    if (event.kind === 'progress' || event.kind === 'energy' || (event.kind === 'standing' && !decided)) {
      this.#latest.set(event.island, { ...this.#latest.get(event.island), [event.kind]: event });
      return 0;
    }
    if (event.kind === 'left' || event.kind === 'joined' || event.kind === 'standing' || event.kind === 'saved')
      this.logProgress(now, [event.island]);
    return this.#options.store.append(now, event);
  }
}

/** Saves a snapshot on shutdown, so that the next coordinator, possibly another version, has nothing to replay. */
export async function saveState(options: ServerOptions, machine: LoggedStateMachine): Promise<void> {
  const { store, aggregation, onSave, nowMs } = options;
  const now = nowMs();
  const { state } = machine;
  const versions = await aggregation.steps();
  // If a merge could not be committed, the state is ahead of the tensors and only the log is reliable.
  if (state.fragments.some(({ version }, fragment) => version !== versions[fragment])) return;
  const blobs = await onSave();
  machine.logProgress(now);
  const trainingSinceMs = state.trainingSinceMs === null ? null : now;
  await store.saveSuspended({ state: { ...state, trainedMs: trainedMsOf(state, now), trainingSinceMs }, blobs });
}
