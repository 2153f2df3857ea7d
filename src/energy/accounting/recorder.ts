import type { Battery } from '../home/battery.ts';
import { type EnergyInterval, INTERVAL_MS } from './interval.ts';
import { type Flows, type RecordMetadata, recordOf, sumOf } from './record.ts';
import type { StoredCarbon } from './stored-carbon.ts';

type Metadata = Omit<RecordMetadata, 'startMs' | 'endMs'>;

/** Sums time steps into 15-minute records. One ends early at a time gap or new metadata, such as an intensity. */
export class IntervalRecorder {
  readonly #battery: Battery;
  readonly #emit: (record: EnergyInterval) => void;
  #stored: StoredCarbon;
  #open: { readonly flows: Flows; readonly about: RecordMetadata } | undefined;

  constructor(battery: Battery, stored: StoredCarbon, emit: (record: EnergyInterval) => void) {
    this.#battery = battery;
    this.#stored = stored;
    this.#emit = emit;
  }

  /** The emissions attributed to the battery's current charge, as of the last emitted record. */
  get stored(): StoredCarbon {
    return this.#stored;
  }

  /** Like {@link stored}, but including the record in progress. */
  get storedNow(): StoredCarbon {
    return this.#ended()?.stored ?? this.#stored;
  }

  /** Adds a time step of at most 15 minutes. Steps must be in chronological order. */
  add(fromMs: number, toMs: number, flows: Flows, metadata: Metadata): void {
    if (toMs <= fromMs) return;
    if (this.#open !== undefined && !continues(this.#open.about, fromMs, metadata)) this.flush();
    const open = this.#open;
    if (open === undefined) this.#open = { flows, about: { ...metadata, startMs: fromMs, endMs: toMs } };
    else
      this.#open = {
        flows: sumOf(open.flows, flows),
        about: { ...open.about, endMs: toMs, tokens: sumOrNull(open.about.tokens, metadata.tokens) },
      };
  }

  /** A snapshot of the record in progress. */
  get open(): EnergyInterval | undefined {
    return this.#ended()?.record;
  }

  /** Emits the record in progress, however short. */
  flush(): void {
    const ended = this.#ended();
    if (ended === undefined) return;
    this.#stored = ended.stored;
    this.#open = undefined;
    this.#emit(ended.record);
  }

  #ended(): ReturnType<typeof recordOf> | undefined {
    return this.#open && recordOf(this.#battery, this.#stored, this.#open.flows, this.#open.about);
  }
}

const quarterOf = (ms: number): number => Math.floor(ms / INTERVAL_MS);

function continues(about: RecordMetadata, fromMs: number, metadata: Metadata): boolean {
  const { startMs, endMs, tokens: _, ...before } = about;
  const { tokens: __, ...now } = metadata;
  return (
    fromMs === endMs &&
    quarterOf(fromMs) === quarterOf(startMs) &&
    (Object.keys({ ...before, ...now }) as (keyof typeof now)[]).every(
      (key) => before[key] === now[key] || JSON.stringify(before[key]) === JSON.stringify(now[key]),
    )
  );
}

const sumOrNull = (a: number | null, b: number | null): number | null => (a === null || b === null ? null : a + b);
