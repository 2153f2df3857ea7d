import { chooseSettings } from '../outer/settings.ts';
import type { Device } from './devices.ts';
import { canReduce, type Exchange, exchangeTime, type Host, type Link, trafficOf, usefulShare } from './exchange.ts';
import { clusterLoss, type Gap, gapOf, tokensFor } from './loss.ts';
import { batchTokens, fewestDevices, fits, flopPerToken, type ModelSize, stateBytesPerDevice } from './model-size.ts';

/** Islands that are alike. */
export interface IslandGroup {
  readonly name: string;
  readonly count: number;
  readonly device: Device;
  /** Of each island; left out, the fewest on which the model fits. */
  readonly devices?: number | undefined;
  /** Of an island, measured (`heliotrope train --dry-run`); left out, by the device's data sheet. */
  readonly tokensPerS?: number | undefined;
  readonly link: Link;
  readonly gCO2ePerKWh: number;
  readonly pricePerKWh: number;
  /** In which there is energy for training. */
  readonly hoursPerDay: number;
  /** Whether other islands reach them: then they can add up among each other. Undefined: nobody knows, so it is not counted on. */
  readonly isReached: boolean | undefined;
}

export type Goal = 'time' | 'cost' | 'carbon';

export interface Question {
  readonly model: ModelSize;
  /** How long to train, or until which loss. */
  readonly until: { readonly tokens: number } | { readonly loss: number };
  readonly groups: readonly IslandGroup[];
  readonly host: Host;
  readonly goal: Goal;
  readonly deadlineS?: number | undefined;
}

/** What one island of a group needs and does. */
export interface IslandPlan {
  readonly name: string;
  readonly count: number;
  readonly device: string;
  readonly devices: number;
  readonly fits: boolean;
  readonly stateBytesPerDevice: number;
  readonly tokensPerS: number;
  /** Of its time, whose steps are merged. */
  readonly usefulShare: number;
}

export interface FoundPlan {
  readonly islands: readonly IslandPlan[];
  readonly innerSteps: number;
  readonly exchange: Exchange;
  /** τ, of the group with the slowest link. */
  readonly overlapSteps: number;
  readonly steps: number;
  /** Tokens of one step of one island. */
  readonly batchTokens: number;
  readonly tokens: number;
  readonly loss: number;
  readonly gap: Gap;
  /** From one merge of a fragment to its next. */
  readonly roundS: number;
  /** From beginning to end, with the hours in which there is no energy. */
  readonly calendarS: number;
  /** From an island's fragment to the merged one, over the slowest link; and where the coordinator adds up. */
  readonly exchangeS: number;
  readonly exchangeByHostS: number;
  readonly energyWh: number;
  readonly gCO2e: number;
  readonly cost: number;
  /** Of a fragment, over an island's link each way. */
  readonly bytesPerMerge: number;
  readonly hostMeanBitsPerS: number;
  /** When all islands send at once. */
  readonly hostPeakBitsPerS: number;
  readonly hostMemoryBytes: number;
}

/** Share of a device's FLOP/s that training gets: INTELLECT-1 had 43 % on 8 H100 without exchanges (arXiv 2412.01152). */
const FLOP_SHARE = 0.4;
/** Processors, fans and cooling on top of the devices' own power: assumed. */
export const POWER_OVERHEAD = 1.3;
/** A merge of 400 MB took 3.28 GB, 1.07 of them for contributions that wait (docs/results/README.md, the coordinator). */
const hostMemoryBytes = (parameters: number): number => 1.07e9 + 5.5 * 4 * parameters;

/** Outer steps with 8 islands on 10⁸ numbers took 8.4 s, on two cores that played the islands as well (`npm run bench coordinator`). */
export const MEASURED_NUMBERS_PER_S = (8 * 1e8) / 8.4;

/** With these islands and settings; undefined where the exchange does not keep up or the loss is out of reach. */
export function planWith(
  { model, until, host }: Question,
  groups: readonly IslandGroup[],
  exchange: Exchange,
  stretch: number,
): FoundPlan | undefined {
  const { parameters } = model;
  const count = islandsIn(groups);
  const isAlone = exchange.kind === 'alone';
  const isButterfly = exchange.topology === 'butterfly';
  if (isButterfly && !(canReduce(count) && groups.every((group) => addsUp(model, group)))) return undefined;
  const aimed = 'tokens' in until ? until.tokens : tokensFor(parameters, until.loss);
  if (!Number.isFinite(aimed)) return undefined;
  const batch = batchTokens(model, aimed) / count;
  // Whole hundreds, which rounds divide.
  const planned = 100 * Math.ceil(aimed / count / batch / 100);
  const ruled = chooseSettings({ islands: count, steps: planned, inner: 'muon' }).innerSteps;
  // As many steps from each fragment to the next.
  const innerSteps = exchange.fragments * Math.ceil((ruled * stretch) / exchange.fragments);
  const gap = gapOf(parameters, count, innerSteps / ruled, exchange);
  const tokens = 'tokens' in until ? until.tokens : tokensFor(parameters, until.loss / (1 + gap.likely));
  if (!Number.isFinite(tokens)) return undefined;

  const speeds = groups.map((group) => speedOf(model, group));
  const roundS = (innerSteps * batch * count) / sum(groups, (group, i) => group.count * speeds[i]!);
  const timesOf = (way: Exchange): readonly number[] =>
    groups.map(({ link }) => exchangeTime(parameters, count, way, link, host).allS);
  const exchanged = timesOf(exchange);
  const slowestS = Math.max(...exchanged);
  const islands = groups.map((group, i): IslandPlan => {
    const stepS = batch / speeds[i]!;
    // In rounds all wait for the slowest link, and so does a sum of all; slower islands take fewer steps (`outer.stepsBySpeed`).
    const waitedS = exchange.kind === 'decoupled' && !isButterfly ? exchanged[i]! : slowestS;
    const devices = devicesOf(model, group);
    return {
      name: group.name,
      count: group.count,
      device: group.device.name,
      devices,
      fits: fitsOn(model, group),
      stateBytesPerDevice: stateBytesPerDevice(model, devices),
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
  const { islandBytes, hostBytes } = trafficOf(parameters, count, exchange);
  const betweenS = exchange.kind === 'rounds' ? roundS + slowestS : Math.max(roundS, slowestS);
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
    hostMemoryBytes: isAlone ? 0 : hostMemoryBytes(parameters),
  };
}

/** Those with several devices train with PyTorch, and hand in to the coordinator. */
const addsUp = (model: ModelSize, group: IslandGroup): boolean =>
  group.isReached === true && devicesOf(model, group) === 1;

export const devicesOf = (model: ModelSize, { devices, device }: IslandGroup): number =>
  devices ?? fewestDevices(model, device.memoryBytes);

export const speedOf = (model: ModelSize, group: IslandGroup): number =>
  group.tokensPerS ?? (devicesOf(model, group) * group.device.flopPerS * FLOP_SHARE) / flopPerToken(model);

export const fitsOn = (model: ModelSize, group: IslandGroup): boolean =>
  fits(model, devicesOf(model, group), group.device.memoryBytes);

/** Of all together, if none ever waited. */
export const fullTokensPerS = (model: ModelSize, groups: readonly IslandGroup[]): number =>
  sum(groups, (group) => (group.count * speedOf(model, group) * group.hoursPerDay) / 24);

export const islandsIn = (groups: readonly { readonly count: number }[]): number => sum(groups, (group) => group.count);

const sum = <T>(items: readonly T[], of: (item: T, index: number) => number): number =>
  items.reduce((total, item, i) => total + of(item, i), 0);
