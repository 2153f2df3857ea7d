import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Random } from '../../src/util/random.ts';

export interface Job {
  readonly name: string;
  /** Index of the tenant that submits the job. */
  readonly tenant: number;
  /** The night in which it is submitted, from 0. */
  readonly night: number;
  /** Undefined: the run file has no `islands`. */
  readonly islands: number | undefined;
  /** The steps of all islands together. */
  readonly totalSteps: number;
  readonly kind?: keyof typeof KINDS;
}

/** The documented default of `islands` for training from scratch. `stop.steps` counts for each. */
const DEFAULT_ISLANDS = 4;
export const CRASHING_SEED = 13;
/** The night job's hours in its tenant's time zone. They cover only the American shift. */
export const NIGHT = { timeZone: 'Asia/Tokyo', hours: '22:00-06:00', fromUtcHour: 13, untilUtcHour: 21 } as const;

const KINDS = {
  oversized: { model: { layers: 80, width: 8_192 } },
  'night-only': { market: { hours: NIGHT.hours } },
  crashing: { seed: CRASHING_SEED },
} as const;

export const isSound = ({ kind }: Job): boolean => kind === undefined || kind === 'night-only';

export const isWithinHours = ({ kind }: Job, utcHour: number): boolean =>
  kind !== 'night-only' || (utcHour >= NIGHT.fromUtcHour && utcHour < NIGHT.untilUtcHour);

/**
 * Spreads `count` ordinary jobs over the tenants and nights. Of every five, one has two islands, and two name no
 * number. One job of each difficult kind is at the head of the queue.
 */
export function planJobs(count: number, tenants: number, nights: number, random: Random): readonly Job[] {
  const difficult = (Object.keys(KINDS) as (keyof typeof KINDS)[]).map((kind, index) => ({
    name: kind,
    kind,
    tenant: index % tenants,
    night: 0,
    islands: 1,
    totalSteps: 400,
  }));
  const ordinary = Array.from({ length: count }, (_, index) => {
    const islands = [1, undefined, 1, undefined, 2][index % 5];
    const totalSteps = 100 * (4 + random.integer(13)) * (islands ?? 1);
    const night = Math.floor((index * nights) / count);
    return { name: `job-${index + 1}`, tenant: index % tenants, night, islands, totalSteps };
  });
  return [...difficult, ...ordinary];
}

export const DATA_FILE = 'text.txt';

/** Writes the run file and the data of a model with about 23,000 parameters. @returns the run file's name */
export function writeJob({ name, islands, totalSteps, kind }: Omit<Job, 'tenant' | 'night'>, folder: string): string {
  const line = (n: number): string => `Line ${n} says that ${n % 7} and ${n % 11} make ${(n % 7) + (n % 11)}.\n`;
  writeFileSync(path.join(folder, DATA_FILE), Array.from({ length: 4_000 }, (_, n) => line(n)).join(''));
  const run = {
    model: { layers: 1, width: 32 },
    sequenceLength: 32,
    data: DATA_FILE,
    tokenizer: { vocabularySize: 300 },
    islands,
    stop: { steps: totalSteps / (islands ?? DEFAULT_ISLANDS) },
    ...(kind && KINDS[kind]),
  };
  writeFileSync(path.join(folder, `${name}.json`), JSON.stringify(run));
  return `${name}.json`;
}
