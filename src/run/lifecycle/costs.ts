import { existsSync, readFileSync, renameSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { Machine } from '../../coordinator/server/peer.ts';
import type { Traffic } from '../../net/traffic-counter.ts';
import { placeSchema } from '../../protocol/place.ts';
import { writeWhole } from '../../util/files.ts';

/**
 * What hosting a run has cost so far, over all processes that hosted it: a run that was resumed has cost what each of them did. Islands count their
 * own work, and the coordinator's state keeps it; this is the rest.
 */
export interface Costs {
  /** When the first of the processes began, ISO 8601. */
  readonly startedAt: string;
  /** Seconds for which the run was hosted. */
  readonly wallS: number;
  /** CPU seconds of the coordinator. */
  readonly cpuS: number;
  /** By island; sent and received are the coordinator's. */
  readonly traffic: ReadonlyMap<string, Traffic>;
  /** With relays, and with whoever is no island of the run. */
  readonly otherTraffic: Traffic;
  /** What each island computed with. */
  readonly machines: ReadonlyMap<string, Machine>;
}

const FILE = 'costs.json';
/** A process that is killed loses what it counted since. */
const EVERY_MS = 20_000;

const amount = z.number().nonnegative();
const trafficSchema = z.object({ sentBytes: amount, receivedBytes: amount });
const costsSchema = z.object({
  startedAt: z.iso.datetime(),
  wallS: amount,
  cpuS: amount,
  traffic: z.array(z.tuple([z.string(), trafficSchema])),
  otherTraffic: trafficSchema.default({ sentBytes: 0, receivedBytes: 0 }),
  machines: z
    .array(
      z.tuple([
        z.string(),
        z.object({
          host: z.enum(['process', 'tab', 'cluster']),
          device: z.string(),
          threads: z.int(),
          place: placeSchema.optional(),
          relay: z.string().optional(),
        }),
      ]),
    )
    .default([]),
});

/** From when on a run's costs are counted here. */
export interface Since {
  readonly date: Date;
  readonly ms: number;
  /** CPU seconds of this process that are this run's. */
  cpuS(): number;
}

export const countFromNow = (cpuS = new SharedCpu().begin()): Since => ({
  date: new Date(),
  ms: performance.now(),
  cpuS,
});

/** A process's CPU time, in equal parts for the runs that it hosts at a time: nobody measures which callback was whose. */
export class SharedCpu {
  #runs = 0;
  /** What a run has cost that was there from the beginning. */
  #eachS = 0;
  #before = process.cpuUsage();

  /** One run more. @returns what it has cost since */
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
  readonly since: Since;
  /** Names of the run's islands, and what each exchanged in all. */
  readonly traffic: () => Iterable<readonly [string, Traffic]>;
  readonly otherTraffic: () => Traffic;
  readonly machines: () => Iterable<readonly [string, Machine]>;
  readonly say: (sentence: string) => void;
}

/** Counts on from what earlier processes wrote down, and writes down what this one adds. */
export class CostCounter {
  readonly #options: CostCounterOptions;
  readonly #earlier: Costs | undefined;
  readonly #timer: NodeJS.Timeout;
  #isFailing = false;

  constructor(options: CostCounterOptions, earlier: Costs | undefined) {
    this.#options = options;
    this.#earlier = earlier;
    this.#timer = setInterval(() => this.#write(), EVERY_MS).unref();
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
    };
  }

  close(): Costs {
    clearInterval(this.#timer);
    return this.#write();
  }

  /** A failed write is reported once, and the run goes on: a report is not worth a run. */
  #write(): Costs {
    const { folder, say } = this.#options;
    const costs = this.now();
    const { traffic, machines, ...rest } = costs;
    try {
      writeWhole(path.join(folder, FILE), JSON.stringify({ ...rest, traffic: [...traffic], machines: [...machines] }));
      this.#isFailing = false;
    } catch (error) {
      if (!this.#isFailing) say(`What this run costs could not be written down: ${String(error)}`);
      this.#isFailing = true;
    }
    return costs;
  }
}

/** Whether a run has been hosted for long enough to have cost something. */
export const hasCosts = (folder: string): boolean => existsSync(path.join(folder, FILE));

/** What earlier processes wrote down; nothing of a run that begins. What cannot be read is set aside, as a figure of a report is not worth a run. */
export function earlierCosts(folder: string, say: (sentence: string) => void): Costs | undefined {
  const file = path.join(folder, FILE);
  try {
    const { traffic, machines, ...rest } = costsSchema.parse(JSON.parse(readFileSync(file, 'utf8')));
    return { ...rest, traffic: new Map(traffic), machines: new Map(machines) };
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return undefined;
    const without = 'What this run cost before is left out of its report';
    try {
      renameSync(file, `${file}.damaged`);
      say(`${without}: ${FILE} is damaged, and is kept as ${FILE}.damaged.`);
    } catch {
      say(`${without}: ${FILE} cannot be read, and cannot be set aside.`);
    }
    return undefined;
  }
}
