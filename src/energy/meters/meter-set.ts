import { backoffMs } from '../../util/backoff.ts';
import type { HelioError } from '../../util/errors.ts';
import { type Doubt, detectFrozenMeter, screenReading, type Trace } from './anomalies.ts';
import { combined, overlapNotes, type QuantityState } from './combine.ts';
import type { Meter, Outcome, Quantity, Reading } from './core/reading.ts';

export type { QuantityState as Held };

export interface MeterSetOptions {
  readonly intervalMs?: number;
  /** Monotonic clock for the age of readings, so that a wall clock change cannot make a stale reading look fresh. */
  readonly monotonicMs?: () => number;
  /** Logs lasting failures, unknown states, settings without effect and overlapping meters. */
  readonly say?: (sentence: string) => void;
  readonly onPoll?: (meter: string, outcomes: readonly Outcome[]) => void;
}

/** A failure is logged at this many polls in a row; single failures are common on Wi-Fi. */
const LOGGED_FAILURES = 3;
const INTERVAL_MS = 10_000;
const MAX_BACKOFF_MS = 5 * 60_000;

interface Entry {
  trace: Trace;
  /** Monotonic time of the last accepted reading. */
  believedAtMs?: number;
  doubt?: Doubt | undefined;
  isAbsent?: boolean;
  wasStuck?: boolean;
  failures: number;
  problem?: HelioError | undefined;
}

interface Polled {
  readonly meter: Meter;
  readonly entries: Map<Quantity, Entry>;
  failures: number;
  dueMs: number;
  reading: Promise<void> | undefined;
}

/** Polls a site's meters for each quantity's latest value and age. A failed or implausible one is absent, never 0. */
export class MeterSet {
  readonly #polled: readonly Polled[];
  readonly #intervalMs: number;
  readonly #monotonicMs: () => number;
  readonly #onPoll: MeterSetOptions['onPoll'];
  readonly #say: MeterSetOptions['say'];
  readonly #loggedNotes = new Set<string>();
  #timer: NodeJS.Timeout | undefined;

  constructor(meters: readonly Meter[], options: MeterSetOptions = {}) {
    this.#intervalMs = options.intervalMs ?? INTERVAL_MS;
    this.#monotonicMs = options.monotonicMs ?? (() => performance.now());
    this.#onPoll = options.onPoll;
    this.#say = options.say;
    const entries = (): Map<Quantity, Entry> => new Map();
    this.#polled = meters.map((meter) => ({
      meter,
      entries: entries(),
      failures: 0,
      dueMs: Number.NEGATIVE_INFINITY,
      reading: undefined,
    }));
  }

  /** Starts polling. The timer does not keep the process alive. */
  start(): void {
    const tick = (): void => void this.poll();
    tick();
    this.#timer ??= setInterval(tick, Math.max(100, this.#intervalMs / 2));
    this.#timer.unref();
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer);
    this.#timer = undefined;
    // Wait for polls in progress, which could otherwise reopen a connection.
    await Promise.all(this.#polled.map(({ reading }) => reading));
    await Promise.all(this.#polled.map(({ meter }) => meter.close()));
  }

  /** Polls all due meters concurrently, and resolves when each has responded or failed. */
  async poll(): Promise<void> {
    const nowMs = this.#monotonicMs();
    await Promise.all(
      this.#polled.map((polled) => {
        if (polled.reading === undefined && polled.dueMs > nowMs) return undefined;
        polled.reading ??= this.#read(polled).finally(() => {
          polled.reading = undefined;
        });
        return polled.reading;
      }),
    );
  }

  /** @returns the combined value; undefined unless every contributing meter is fresh */
  value(quantity: Quantity): Reading | undefined {
    return combined(this.held(), quantity);
  }

  /** The latest reading and failure state of every measured quantity, in meter order. */
  held(): readonly QuantityState[] {
    const nowMs = this.#monotonicMs();
    return this.#polled.flatMap(({ meter, entries }, index) =>
      meter.quantities.map((quantity) => ({ ...stateOf(meter, quantity, entries.get(quantity), nowMs), index })),
    );
  }

  async #read(polled: Polled): Promise<void> {
    const { meter, entries } = polled;
    const outcomes = await meter.read();
    const nowMs = this.#monotonicMs();
    for (const outcome of outcomes) {
      const entry = entries.get(outcome.quantity) ?? { trace: {}, failures: 0 };
      entries.set(outcome.quantity, entry);
      if (outcome.ok) {
        const { trace, doubt } = screenReading(entry.trace, outcome.reading);
        entry.trace = trace;
        entry.doubt = doubt;
        entry.problem = undefined;
        if (doubt === undefined) entry.believedAtMs = nowMs - (outcome.ageMs ?? 0);
      } else {
        entry.problem = outcome.problem;
        entry.isAbsent ||= outcome.absent === true;
      }
      entry.failures = outcome.ok && entry.doubt === undefined ? 0 : entry.failures + 1;
    }
    this.#watchForStuck(polled, outcomes);
    polled.failures = outcomes.some(({ ok }) => ok) ? 0 : polled.failures + 1;
    polled.dueMs = nowMs + backoffMs(Math.min(polled.failures, 20), this.#intervalMs, MAX_BACKOFF_MS);
    this.#log(polled);
    this.#onPoll?.(meter.name, outcomes);
  }

  #log({ meter, entries }: Polled): void {
    if (this.#say === undefined) return;
    // An absent component is a failure only if the device has reported no value at all.
    const hasParts = [...entries.values()].some(({ believedAtMs: acceptedAtMs }) => acceptedAtMs !== undefined);
    const failures = [...entries.values()]
      .filter(
        ({ isAbsent, believedAtMs: acceptedAtMs }) => !(hasParts && isAbsent === true && acceptedAtMs === undefined),
      )
      .flatMap(({ failures, problem }) => (failures === LOGGED_FAILURES ? (problem?.message ?? []) : []));
    const doubts = [...entries.values()].flatMap(({ doubt, wasStuck }) =>
      doubt?.kind === 'sticks' && wasStuck !== true ? [`${meter.name} seems frozen: ${doubt.what}.`] : [],
    );
    for (const entry of entries.values()) entry.wasStuck = entry.doubt?.kind === 'sticks';
    const notes = [...(meter.notes ?? []).map((note) => `${meter.name}: ${note}`), ...overlapNotes(this.held())].filter(
      (note) => !this.#loggedNotes.has(note),
    );
    for (const note of notes) this.#loggedNotes.add(note);
    // Strip control characters, because messages quote device output.
    for (const sentence of new Set([...failures, ...doubts, ...notes])) this.#say(sentence.replaceAll(/\p{C}/gu, ' '));
  }

  #watchForStuck({ entries }: Polled, outcomes: readonly Outcome[]): void {
    const powers = outcomes.flatMap((o) =>
      o.ok && o.reading.unit === 'W' && o.reading.origin.quality === 'measured' ? [o.reading] : [],
    );
    if (powers.length === 0) return;
    const wallMs = Math.max(...powers.map(({ atMs }) => atMs));
    const doubt = detectFrozenMeter(
      powers.map(({ quantity }) => entries.get(quantity)!.trace),
      wallMs,
    );
    if (doubt === undefined) return;
    for (const { quantity } of powers) {
      const entry = entries.get(quantity)!;
      entry.doubt ??= doubt;
      entry.failures++;
    }
  }
}

function stateOf(
  { name, staleAfterMs, isAggregator, isSeparate }: Meter,
  quantity: Quantity,
  entry: Entry | undefined,
  nowMs: number,
): QuantityState {
  const { trace, believedAtMs: acceptedAtMs, doubt, failures = 0, problem } = entry ?? { trace: {} };
  const reading = trace.believed;
  const ageMs = acceptedAtMs === undefined ? undefined : nowMs - acceptedAtMs;
  const unseen = entry?.isAbsent === true ? 'absent' : 'never';
  const state =
    doubt !== undefined ? 'doubted' : ageMs === undefined ? unseen : ageMs > staleAfterMs ? 'stale' : 'fresh';
  return {
    meter: name,
    isAggregator,
    isSeparate,
    quantity,
    state,
    failures,
    ...(reading === undefined ? {} : { reading }),
    ...(ageMs === undefined ? {} : { ageMs }),
    ...(problem === undefined ? {} : { problem }),
    ...(doubt === undefined ? {} : { doubt }),
  };
}
