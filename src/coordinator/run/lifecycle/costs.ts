import { existsSync } from 'node:fs';
import type { Traffic } from '../../../exchange/net/traffic-counter.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import type { RunRecord } from '../../core/events.ts';
import { costsFileIn, readCostsToResume } from '../../run-folder/costs-file.ts';
import type { Machine } from '../../server/peer.ts';

/** A run's hosting cost so far, over all its host processes. Islands count their own, in the coordinator's state. */
export interface Costs {
  /** When the first process started, in ISO 8601. */
  readonly startedAt: string;
  /** Seconds for which the run was hosted. */
  readonly wallS: number;
  /** CPU seconds of the coordinator. */
  readonly cpuS: number;
  /** Traffic by island, counted from the coordinator's side. */
  readonly traffic: ReadonlyMap<string, Traffic>;
  /** Traffic with relays and other clients that are not islands of the run. */
  readonly otherTraffic: Traffic;
  readonly machines: ReadonlyMap<string, Machine>;
  /** The part of each island's traffic before it first trained: the model and the first data. */
  readonly initialBytes?: ReadonlyMap<string, number>;
}

/** Save interval. A killed process loses the costs counted since its last save. */
const SAVE_EVERY_MS = 20_000;

export interface CostOrigin {
  readonly date: Date;
  readonly ms: number;
  /** This process's CPU seconds that are attributed to the run. */
  cpuS(): number;
}

export const countFromNow = (cpuS = new SharedCpu().begin()): CostOrigin => ({
  date: new Date(),
  ms: performance.now(),
  cpuS,
});

/** Splits the process's CPU time equally among its concurrent runs, because it is not measured per run. */
export class SharedCpu {
  #runs = 0;
  /** CPU seconds attributed to a run that has been active since the process started. */
  #eachS = 0;
  #before = process.cpuUsage();

  /** Adds a run. @returns a function that gives the run's CPU seconds since this call */
  begin(): () => number {
    this.#count();
    this.#runs++;
    const fromS = this.#eachS;
    return () => {
      this.#count();
      return this.#eachS - fromS;
    };
  }

  end(): void {
    this.#count();
    this.#runs--;
  }

  #count(): void {
    const now = process.cpuUsage();
    const micros = now.user + now.system - this.#before.user - this.#before.system;
    this.#before = now;
    this.#eachS += micros / 1e6 / Math.max(1, this.#runs);
  }
}

export interface CostCounterOptions {
  readonly folder: string;
  readonly since: CostOrigin;
  /** Total traffic by island name. */
  readonly traffic: () => Iterable<readonly [string, Traffic]>;
  readonly otherTraffic: () => Traffic;
  readonly machines: () => Iterable<readonly [string, Machine]>;
  readonly initialBytes?: ReadonlyMap<string, number>;
  readonly say: (sentence: string) => void;
}

/** Adds this process's costs to those of earlier processes, and saves the total periodically. */
export class CostCounter {
  readonly #options: CostCounterOptions;
  readonly #earlier: Costs | undefined;
  readonly #timer: NodeJS.Timeout;
  #isFailing = false;

  constructor(options: CostCounterOptions, earlier: Costs | undefined) {
    this.#options = options;
    this.#earlier = earlier;
    this.#timer = setInterval(() => this.#write(), SAVE_EVERY_MS).unref();
  }

  now(): Costs {
    const { since, traffic, otherTraffic, machines } = this.#options;
    return {
      startedAt: this.#earlier?.startedAt ?? since.date.toISOString(),
      wallS: (this.#earlier?.wallS ?? 0) + (performance.now() - since.ms) / 1000,
      cpuS: (this.#earlier?.cpuS ?? 0) + since.cpuS(),
      traffic: new Map(traffic()),
      otherTraffic: otherTraffic(),
      machines: new Map(machines()),
      initialBytes: new Map(this.#options.initialBytes),
    };
  }

  close(): Costs {
    clearInterval(this.#timer);
    return this.#write();
  }

  /** A failed write is reported once and does not stop the run. */
  #write(): Costs {
    const { folder, say } = this.#options;
    const costs = this.now();
    const { traffic, machines, initialBytes = [], ...rest } = costs;
    try {
      writeFileAtomic(
        costsFileIn(folder),
        JSON.stringify({ ...rest, traffic: [...traffic], machines: [...machines], initialBytes: [...initialBytes] }),
      );
      this.#isFailing = false;
    } catch (error) {
      if (!this.#isFailing) say(`Could not save the run's costs: ${String(error)}`);
      this.#isFailing = true;
    }
    return costs;
  }
}

/**
 * Measures each island's traffic until it first trains. Data-parallel training needs the same download, so a comparison
 * with it leaves these bytes out. An island that an earlier process served without this measurement counts as 0.
 */
export class InitialTraffic {
  readonly bytes: Map<string, number>;

  constructor(earlier: Pick<Costs, 'traffic' | 'initialBytes'> | undefined) {
    const unmeasured = [...(earlier?.traffic.keys() ?? [])].map((island) => [island, 0] as const);
    this.bytes = new Map([...unmeasured, ...(earlier?.initialBytes ?? [])]);
  }

  saw(record: RunRecord, trafficOf: (island: string) => Traffic): void {
    if (record.kind !== 'island' || record.status !== 'training' || this.bytes.has(record.island)) return;
    const { sentBytes, receivedBytes } = trafficOf(record.island);
    this.bytes.set(record.island, sentBytes + receivedBytes);
  }
}

/** The mean of `initialBytes` over the given islands. */
export const meanInitialBytes = ({ initialBytes }: Pick<Costs, 'initialBytes'>, islands: readonly string[]): number =>
  Math.round(islands.reduce((sum, island) => sum + (initialBytes?.get(island) ?? 0), 0) / Math.max(1, islands.length));

export const hasCosts = (folder: string): boolean => existsSync(costsFileIn(folder));

/** The costs saved by earlier processes, or undefined for a new run. A damaged file is renamed and ignored. */
export function earlierCosts(folder: string, say: (sentence: string) => void): Costs | undefined {
  const saved = readCostsToResume(folder, say);
  if (saved === undefined) return undefined;
  const { traffic, machines, initialBytes, ...rest } = saved;
  return { ...rest, traffic: new Map(traffic), machines: new Map(machines), initialBytes: new Map(initialBytes) };
}
