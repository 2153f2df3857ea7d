import type { Preference } from '../../../exchange/protocol/run-file/market.ts';
import { requiredCapabilities } from '../../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { nextTime } from '../../../util/time-of-day.ts';
import { parseCredits } from '../../core/ledger/money.ts';
import { ANY_ACCELERATOR, capabilityAttributes, type Hours, type OrderRequirements } from '../../core/model/terms.ts';
import { flopPerTokenOf } from '../../core/model/throughput.ts';
import type { SdlGroup } from '../../core/sdl.ts';
import { memoryOf, withMinMemory } from './memory-requirements.ts';

export interface Conditions {
  /** Maximum carbon intensity in gCO2e/kWh. */
  readonly maxCarbon?: number;
  /** Maximum price in credits per million tokens. */
  readonly maxPrice?: string;
  /** Minimum throughput of each island in tokens per second. */
  readonly minSpeed?: number;
  /** Minimum uplink bandwidth of each island in Mbit/s. */
  readonly minUplink?: number;
  /** Minimum reliability score of the provider, 0 to 1. */
  readonly minReliability?: number;
  /** Acceptable GPU models or vendors, or `any`. */
  readonly gpu?: readonly string[];
  /** GB of each GPU. */
  readonly minGpuMemory?: number;
  readonly region?: readonly string[];
  readonly attribute?: Readonly<Record<string, string>>;
  /** Public keys of trusted auditors. */
  readonly signedBy?: readonly string[];
  /** `approved`, or a machine group of a community server. */
  readonly restrictTo?: string;
  /** The daily hours in which to train, such as `22:00-06:00`, in local time. */
  readonly hours?: string;
  /** An Akash SDL file that describes the machines. */
  readonly sdl?: string;
  readonly prefer?: Preference;
  /** The requirements parsed from `sdl`. */
  readonly machines?: SdlGroup['wants'];
}

/** Merges the run file's `market` section with the options, which take precedence. */
export function withRunFileRequirements<T extends Conditions>(
  { market }: Pick<Job, 'market'>,
  options: T,
): T & Conditions {
  const { maxPrice, ...requirements } = market ?? {};
  const given = Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined)) as T;
  // After the merge, an error could no longer name the run file's key.
  if (given.hours === undefined && market?.hours !== undefined) hoursOf(market.hours, 0, 'market.hours');
  return { ...requirements, ...(maxPrice === undefined ? {} : { maxPrice: maxPrice.toFixed(6) }), ...given };
}

/** The next occurrence of a daily time range, or its remainder if it has begun. */
export function hoursOf(text: string, nowMs: number, option = '--hours'): Hours {
  const [from = '', until = ''] = text.split('-').map((time) => time.trim());
  const untilMs = nextTime(option, until === '24:00' ? '00:00' : until, nowMs);
  const fromMs = nextTime(option, from, nowMs);
  return { fromS: Math.floor((fromMs >= untilMs ? nowMs : fromMs) / 1000), untilS: Math.floor(untilMs / 1000) };
}

/** A run's progress at the time it rents islands. */
export interface Progress {
  /** The fraction of the run's tokens that has been trained. */
  readonly done: number;
  /** The number of islands that are already training. */
  readonly others: number;
}
export const BEGINNING: Progress = { done: 0, others: 0 };

/** The requirements that follow from the run itself: capabilities, memory, and throughput to meet its deadline. */
export function needsOf(job: Job, islands: number, parameters: number, { done, others }: Progress, nowMs: number) {
  const { energy, stop } = job;
  const capabilities = requiredCapabilities(job);
  const leftS = energy.plan === undefined ? 0 : (Date.parse(energy.plan.deadline) - nowMs) / 1000;
  return {
    ...memoryOf(job, parameters),
    ...(capabilities.length === 0 ? {} : { attributes: capabilityAttributes(capabilities) }),
    ...(leftS > 0 && stop.tokens !== undefined
      ? { tokensPerS: (stop.tokens * (1 - done)) / (islands + others) / leftS }
      : {}),
  };
}

/** @throws HelioError HELIO-1006 if the run cannot use rented islands */
export function requireRentable({ data }: Pick<Job, 'data'>): void {
  if (data.private)
    throw new HelioError(
      'HELIO-1006',
      'The run has data.private: each island trains on its own data, and rented islands have none.',
      'Remove data.private to send the data to rented islands, or invite the data owners instead.',
    );
}

/** The requirements of a run's order: its own needs, its run file's `market` section, and the options. */
export function wantsFor(
  job: Job,
  islands: number,
  parameters: number,
  options: Conditions,
  progress = BEGINNING,
): OrderRequirements {
  const needs = needsOf(job, islands, parameters, progress, Date.now());
  const wants = wantsOf(islands, parameters, withRunFileRequirements(job, options));
  // An SDL may request less memory than the model needs.
  return {
    ...needs,
    ...wants,
    memoryGB: Math.max(needs.memoryGB, wants.memoryGB ?? 0),
    ...(needs.attributes && { attributes: { ...wants.attributes, ...needs.attributes } }),
    ...(needs.acceleratorMemory && {
      acceleratorMemory: [
        ...withMinMemory(needs.acceleratorMemory, wants.memoryGB),
        ...(wants.acceleratorMemory ?? []),
      ],
    }),
  };
}

/** Replaces an SDL's GPU models and memory by those of the options. `RTX 4090` and `rtx-4090` both mean `rtx4090`. */
function withGpus(
  machines: Conditions['machines'],
  gpu: Conditions['gpu'],
  minGB: number | undefined,
): Partial<OrderRequirements> | undefined {
  if (gpu === undefined && minGB === undefined) return machines;
  const { accelerator = ANY_ACCELERATOR, acceleratorModels = [accelerator], ...others } = machines ?? {};
  const names =
    gpu?.map((given) => {
      const name = given.toLowerCase().replace(/[^a-z0-9]/g, '');
      if (name !== '' && name.length <= 64) return name === 'any' ? ANY_ACCELERATOR : name;
      throw new HelioError(
        'HELIO-1006',
        `--gpu "${given}" is not a GPU.`,
        'Name a model (rtx4090), a vendor (nvidia), or any.',
      );
    }) ?? acceleratorModels;
  return {
    ...others,
    ...(names.length === 1 ? { accelerator: names[0]! } : { acceleratorModels: names }),
    ...(minGB === undefined ? {} : { acceleratorMemory: [{ accelerator: ANY_ACCELERATOR, minGB }] }),
  };
}

export const wantsOf = (
  islands: number,
  parameters: number,
  {
    maxCarbon,
    maxPrice,
    minSpeed,
    minUplink,
    minReliability,
    gpu,
    minGpuMemory,
    region,
    attribute,
    signedBy,
    restrictTo,
    hours,
    machines,
  }: Conditions,
): OrderRequirements => ({
  ...withGpus(machines, gpu, minGpuMemory),
  islands,
  flopPerToken: flopPerTokenOf(parameters),
  ...(maxCarbon === undefined ? {} : { maxGPerKWh: maxCarbon }),
  ...(maxPrice === undefined ? {} : { maxPerMTokensMicro: parseCredits(maxPrice) }),
  ...(minSpeed === undefined ? {} : { tokensPerS: minSpeed }),
  ...(minUplink === undefined ? {} : { uplinkMbitPerS: minUplink }),
  ...(minReliability === undefined ? {} : { minReliability }),
  ...(region === undefined ? {} : { regions: [...region] }),
  ...(attribute === undefined ? {} : { attributes: { ...machines?.attributes, ...attribute } }),
  ...(restrictTo === undefined ? {} : { restrictTo }),
  ...(signedBy === undefined ? {} : { signedBy: [...signedBy] }),
  ...(hours === undefined ? {} : { hours: hoursOf(hours, Date.now()) }),
});
