import { backoffMs } from '../util/backoff.ts';
import type { HelioError } from '../util/errors.ts';
import { combined, type Held, overlapNotes } from './combine.ts';
import type { Meter, Outcome, Quantity, Reading } from './reading.ts';
import { type Doubt, stuck, type Trace, weigh } from './watch.ts';

export type { Held };

export interface MeterSetOptions {
  /** Between polls of a meter that answers. */
  readonly intervalMs?: number;
  /** A clock that is never set: ages are by it, so that a step of the wall clock makes no dead meter look alive. */
  readonly monotonicMs?: () => number;
  /** Logs lasting failures, unknown states, settings without effect and overlapping meters. */
  readonly say?: (sentence: string) => void;
  /** After each poll of a meter. */
  readonly onPoll?: (meter: string, outcomes: readonly Outcome[]) => void;
}

/** A failure is logged at this many polls in a row; single failures are common on Wi-Fi. */
const LOGGED_FAILURES = 3;
const INTERVAL_MS = 10_000;
/** A meter that fails is asked ever more rarely, and at least this often. */
const MOST_BACK_OFF_MS = 5 * 60_000;

interface Entry {
  trace: Trace;
  /** Monotonic time of the last reading that was believed. */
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

/**
 * All meters of a site, asked again and again. It holds the last value of each with its age; a meter that is silent, or says what cannot be, yields no
 * value, and is never counted as 0.
 */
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

  /** Polls from now on; it keeps no process alive. */
  start(): void {
    const tick = (): void => void this.poll();
    tick();
    this.#timer ??= setInterval(tick, Math.max(100, this.#intervalMs / 2));
    this.#timer.unref();
  }

  /** Ends polling, and every connection. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    this.#timer = undefined;
    // A poll under way could open again what was closed before it.
    await Promise.all(this.#polled.map(({ reading }) => reading));
    await Promise.all(this.#polled.map(({ meter }) => meter.close()));
  }

  /** Asks each meter that is due, all at once; resolves when all have answered or failed. */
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

  /** @returns undefined unless it is fresh: of what several meters have a part of, unless each is */
  value(quantity: Quantity): Reading | undefined {
    return combined(this.held(), quantity);
  }

  /** Everything, in the order of the meters. */
  held(): readonly Held[] {
    const nowMs = this.#monotonicMs();
    return this.#polled.flatMap(({ meter, entries }, index) =>
      meter.quantities.map((quantity) => ({ ...heldOf(meter, quantity, entries.get(quantity), nowMs), index })),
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
        const { trace, doubt } = weigh(entry.trace, outcome.reading);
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
    polled.dueMs = nowMs + backoffMs(Math.min(polled.failures, 20), this.#intervalMs, MOST_BACK_OFF_MS);
    this.#log(polled);
    this.#onPoll?.(meter.name, outcomes);
  }

  #log({ meter, entries }: Polled): void {
    if (this.#say === undefined) return;
    // An absent part is no failure, unless the device has no part at all.
    const hasParts = [...entries.values()].some(({ believedAtMs }) => believedAtMs !== undefined);
    const failures = [...entries.values()]
      .filter(({ isAbsent, believedAtMs }) => !(hasParts && isAbsent === true && believedAtMs === undefined))
      .flatMap(({ failures, problem }) => (failures === LOGGED_FAILURES ? (problem?.message ?? []) : []));
    const doubts = [...entries.values()].flatMap(({ doubt, wasStuck }) =>
      doubt?.kind === 'sticks' && wasStuck !== true ? [`${meter.name} seems frozen: ${doubt.what}.`] : [],
    );
    for (const entry of entries.values()) entry.wasStuck = entry.doubt?.kind === 'sticks';
    const notes = [...(meter.notes ?? []).map((note) => `${meter.name}: ${note}`), ...overlapNotes(this.held())].filter(
      (note) => !this.#loggedNotes.has(note),
    );
    for (const note of notes) this.#loggedNotes.add(note);
    // Messages quote what devices send.
    for (const sentence of new Set([...failures, ...doubts, ...notes])) this.#say(sentence.replaceAll(/\p{C}/gu, ' '));
  }

  #watchForStuck({ entries }: Polled, outcomes: readonly Outcome[]): void {
    const powers = outcomes.flatMap((o) =>
      o.ok && o.reading.unit === 'W' && o.reading.origin.quality === 'measured' ? [o.reading] : [],
    );
    if (powers.length === 0) return;
    const wallMs = Math.max(...powers.map(({ atMs }) => atMs));
    const doubt = stuck(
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

function heldOf(
  { name, staleAfterMs, isAggregator, isSeparate }: Meter,
  quantity: Quantity,
  entry: Entry | undefined,
  nowMs: number,
): Held {
  const { trace, believedAtMs, doubt, failures = 0, problem } = entry ?? { trace: {} };
  const reading = trace.believed;
  const ageMs = believedAtMs === undefined ? undefined : nowMs - believedAtMs;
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
