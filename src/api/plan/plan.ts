import { chooseSettings } from '../../exchange/outer/strategies.ts';
import { streamingS } from '../../util/streaming-time.ts';
import type { Device } from './devices.ts';
import { canReduce, type Exchange, exchangeTime, type Host, type Link, trafficOf, usefulShare } from './exchange.ts';
import { type GpuPlan, ISLAND_HOST_BYTES } from './gpu-plan.ts';
import { coordinatorBytesWithWorkers, hostDiskBytes, hostMemoryBytes } from './host-size.ts';
import { clusterLoss, type Gap, gapOf, tokensFor } from './loss.ts';
import { COORDINATOR_VALUES_PER_S } from './measured-rates.ts';
import { rankCodecS, rankExchangeBytes, type WorkersPlan, workersFor } from './merge-workers.ts';
import {
  batchTokens,
  type DeviceLayout,
  flopPerToken,
  type ModelSize,
  placementOf,
  sequencesIn,
  trainedParameters,
} from './model-size.ts';

export interface IslandGroup {
  readonly name: string;
  readonly count: number;
  readonly device: Device;
  /** GPUs per island. Default: the fewest that fit the model. */
  readonly devices?: number | undefined;
  /** Measured throughput per island (`heliotrope train --dry-run`). Default: estimated from the data sheet. */
  readonly tokensPerS?: number | undefined;
  readonly link: Link;
  readonly gCO2ePerKWh: number;
  readonly pricePerKWh: number;
  /** Hours per day with energy for training. */
  readonly hoursPerDay: number;
  /** Whether other islands can connect directly, as butterfly all-reduce requires. Unknown counts as false. */
  readonly isReached: boolean | undefined;
}

export type Goal = 'time' | 'cost' | 'carbon';

export interface Question {
  readonly model: ModelSize;
  /** The token budget or target loss. */
  readonly until: { readonly tokens: number } | { readonly loss: number };
  readonly groups: readonly IslandGroup[];
  readonly host: Host;
  readonly goal: Goal;
  readonly deadlineS?: number | undefined;
}

export interface IslandPlan {
  readonly name: string;
  readonly count: number;
  readonly device: string;
  readonly devices: number;
  readonly fits: boolean;
  /** The least memory of each GPU. */
  readonly stateBytesPerDevice: number;
  /** How the built-in engine holds the model. */
  readonly gpuPlan?: GpuPlan | undefined;
  /** The RAM per GPU that is assumed, if the plan depends on it. */
  readonly hostBytes?: number | undefined;
  /** Set if the built-in engine cannot train the model on any number of these GPUs. */
  readonly needsOwnLoop?: true | undefined;
  /** With merge workers: the RAM of each rank for the exchange. An island has one rank per device. */
  readonly rankBytes?: number | undefined;
  readonly tokensPerS: number;
  /** Goodput: the share of its time spent on steps that are merged. */
  readonly usefulShare: number;
}

export interface FoundPlan {
  readonly islands: readonly IslandPlan[];
  readonly innerSteps: number;
  readonly exchange: Exchange;
  /** Inner steps (τ) that overlap one fragment's exchange, for the island group with the slowest link. */
  readonly overlapSteps: number;
  readonly steps: number;
  /** Batch size per island, tokens. */
  readonly batchTokens: number;
  readonly tokens: number;
  readonly loss: number;
  readonly gap: Gap;
  /** Time between two merges of a fragment. */
  readonly roundS: number;
  /** Total wall-clock time, including hours without energy. */
  readonly calendarS: number;
  /** Time to exchange one fragment on the slowest link; and the same if all traffic went through the host. */
  readonly exchangeS: number;
  readonly exchangeByHostS: number;
  readonly energyWh: number;
  readonly gCO2e: number;
  readonly cost: number;
  /** Traffic per fragment on an island's link, in each direction. */
  readonly bytesPerMerge: number;
  readonly hostMeanBitsPerS: number;
  /** Host bandwidth when all islands upload at once. */
  readonly hostPeakBitsPerS: number;
  readonly hostMemoryBytes: number;
  /** The peak of the run's folder, without a frozen base and its merged copy. */
  readonly hostDiskBytes?: number;
  /** Set if the model is too large for one coordinator. The host's bandwidth is then that of the bucket. */
  readonly workers?: WorkersPlan | undefined;
}

/** Model FLOPs utilization. INTELLECT-1 reached 43 % on 8 H100s without communication (arXiv 2412.01152). */
const MFU = 0.4;
/** Assumed factor for CPUs, fans and cooling on top of GPU power. */
export const POWER_OVERHEAD = 1.3;

/** The reference for `Host.numbersPerS`. */
export const MEASURED_NUMBERS_PER_S = COORDINATOR_VALUES_PER_S;

/** Evaluates one configuration. Undefined if communication cannot keep up or the target loss is unreachable. */
export function planWith(
  { model, until, host }: Question,
  groups: readonly IslandGroup[],
  exchange: Exchange,
  innerStepFactor: number,
): FoundPlan | undefined {
  const { parameters } = model;
  const trained = trainedParameters(model);
  const count = islandsIn(groups);
  const isAlone = exchange.kind === 'alone';
  const isButterfly = exchange.topology === 'butterfly';
  if (isButterfly && !(canReduce(count) && groups.every((group) => supportsButterfly(model, group)))) return undefined;
  const targetTokens = 'tokens' in until ? until.tokens : tokensFor(parameters, until.loss);
  if (!Number.isFinite(targetTokens)) return undefined;
  const batch = model.adapter?.batchTokens ?? batchTokens(model, targetTokens) / count;
  // Round up to a multiple of 100, which divides evenly into rounds.
  const planned = 100 * Math.ceil(targetTokens / count / batch / 100);
  const defaultInnerSteps = chooseSettings({ islands: count, steps: planned, inner: 'muon' }).innerSteps;
  // Make the inner steps per round a multiple of the fragment count, so that merges are evenly spaced.
  const innerSteps = exchange.fragments * Math.ceil((defaultInnerSteps * innerStepFactor) / exchange.fragments);
  const gap = gapOf(parameters, count, innerSteps / defaultInnerSteps, exchange, model.adapter !== undefined);
  const tokens = 'tokens' in until ? until.tokens : tokensFor(parameters, until.loss / (1 + gap.likely));
  if (!Number.isFinite(tokens)) return undefined;

  const speeds = groups.map((group) => speedOf(model, group) * busyShare(model, group, batch));
  const roundS = (innerSteps * batch * count) / sum(groups, (group, i) => group.count * speeds[i]!);
  // A single island needs a coordinator too, to which it sends the default 4-bit updates.
  const stored: Exchange = isAlone ? { ...exchange, codec: 'int4' } : exchange;
  const workers = workersFor(trained, count, stored, host, roundS);
  const merging = workers === undefined ? host : { ...host, numbersPerS: workers.valuesPerS };
  const codecS = (group: IslandGroup): number =>
    workers === undefined || isAlone ? 0 : rankCodecS(trained / exchange.fragments, devicesOf(model, group));
  const timesOf = (way: Exchange): readonly number[] =>
    groups.map((group) => exchangeTime(trained, count, way, group.link, merging).allS + codecS(group));
  const exchanged = timesOf(exchange);
  const slowestS = Math.max(...exchanged);
  const islands = groups.map((group, i): IslandPlan => {
    const stepS = batch / speeds[i]!;
    // Synchronous rounds and butterfly wait for the slowest link. Slower islands take fewer steps
    // (`outer.stepsBySpeed`).
    const waitedS = exchange.kind === 'decoupled' && !isButterfly ? exchanged[i]! : slowestS;
    const { devices, fits, deviceBytes, plan, hostBytes, needsOwnLoop } = placementIn(model, group);
    return {
      name: group.name,
      count: group.count,
      device: group.device.name,
      devices,
      fits,
      stateBytesPerDevice: deviceBytes,
      gpuPlan: plan,
      hostBytes,
      needsOwnLoop,
      rankBytes: workers && rankExchangeBytes(trained, devices),
      tokensPerS: speeds[i]!,
      usefulShare: usefulShare(exchange, roundS / stepS, stepS, waitedS),
    };
  });
  if (islands.some((island) => island.usefulShare === 0)) return undefined;
  const daily = (group: IslandGroup): number => group.hoursPerDay / 24;
  const mergedPerS = sum(groups, (group, i) => group.count * speeds[i]! * islands[i]!.usefulShare * daily(group));
  const calendarS = tokens / mergedPerS;
  const deviceS = (group: IslandGroup): number => group.count * devicesOf(model, group) * calendarS * daily(group);
  const energyWh = (group: IslandGroup): number => (deviceS(group) * group.device.watts * POWER_OVERHEAD) / 3_600;
  const { islandBytes, hostBytes } = trafficOf(trained, count, exchange);
  const betweenS = exchange.kind === 'rounds' ? roundS + slowestS : Math.max(roundS, slowestS);
  const coordinator = workers && coordinatorBytesWithWorkers(trained);
  return {
    islands,
    innerSteps,
    exchange,
    overlapSteps: exchange.kind === 'rounds' ? 0 : Math.ceil((slowestS * innerSteps) / roundS),
    steps: Math.ceil(tokens / count / batch),
    batchTokens: batch,
    tokens,
    loss: clusterLoss(parameters, tokens) * (1 + gap.likely),
    gap,
    roundS: betweenS,
    calendarS,
    exchangeS: slowestS,
    exchangeByHostS: isButterfly ? Math.max(...timesOf({ ...exchange, topology: 'star' })) : slowestS,
    energyWh: sum(groups, energyWh),
    gCO2e: sum(groups, (group) => (energyWh(group) / 1_000) * group.gCO2ePerKWh),
    cost: sum(
      groups,
      (group) => (deviceS(group) / 3_600) * group.device.rentPerHour + (energyWh(group) / 1_000) * group.pricePerKWh,
    ),
    bytesPerMerge: islandBytes,
    hostMeanBitsPerS: (8 * hostBytes * exchange.fragments) / betweenS,
    hostPeakBitsPerS: isAlone
      ? 0
      : Math.min(
          host.bitsPerS,
          sum(groups, (group) => group.count * group.link.upBitsPerS),
        ),
    hostMemoryBytes: coordinator?.memoryBytes ?? hostMemoryBytes(trained, count, stored),
    hostDiskBytes: coordinator?.diskBytes ?? hostDiskBytes(trained, count, stored),
    workers,
  };
}

/** The share of an island's GPUs that get a sequence. A measured speed includes it, and a user's loop splits sequences. */
function busyShare(model: ModelSize, group: IslandGroup, batchTokens: number): number {
  const { devices, needsOwnLoop } = placementIn(model, group);
  return group.tokensPerS !== undefined || needsOwnLoop ? 1 : Math.min(1, sequencesIn(model, batchTokens) / devices);
}

/** Multi-GPU islands train with PyTorch and upload only to the coordinator. */
const supportsButterfly = (model: ModelSize, group: IslandGroup): boolean =>
  group.isReached === true && devicesOf(model, group) === 1;

const placementIn = (model: ModelSize, { device, devices }: IslandGroup): DeviceLayout =>
  placementOf(model, device, devices);

export const devicesOf = (model: ModelSize, group: IslandGroup): number => placementIn(model, group).devices;

export function speedOf(model: ModelSize, group: IslandGroup): number {
  if (group.tokensPerS !== undefined) return group.tokensPerS;
  const { devices, plan, hostBytes = 0 } = placementIn(model, group);
  const copyS =
    plan === undefined ? 0 : streamingS(plan.streamedBytes, hostBytes - ISLAND_HOST_BYTES) / plan.passTokens;
  return devices / (flopPerToken(model) / (group.device.flopPerS * MFU) + copyS);
}

export const fitsOn = (model: ModelSize, group: IslandGroup): boolean => placementIn(model, group).fits;

/** Combined throughput at full goodput. */
export const fullTokensPerS = (model: ModelSize, groups: readonly IslandGroup[]): number =>
  sum(groups, (group) => (group.count * speedOf(model, group) * group.hoursPerDay) / 24);

export const islandsIn = (groups: readonly { readonly count: number }[]): number => sum(groups, (group) => group.count);

const sum = <T>(items: readonly T[], of: (item: T, index: number) => number): number =>
  items.reduce((total, item, i) => total + of(item, i), 0);
