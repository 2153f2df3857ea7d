/**
 * `npm run bench utilization`: the share of its time that a fast device spends in steps that are merged. The host, the
 * islands, their PyTorch engine, codecs, disk and links are real, with SmolLM2-135M and default settings. Without a GPU,
 * a wait replaces the device's passes (`device/sitecustomize.py`).
 *
 * Each run is planned to last a day. Whole rounds are measured, for at least ten minutes. With `--short`, a run is planned
 * for ten minutes, which shortens its rounds, and is measured for one.
 */
import path from 'node:path';
import {
  bestModelIntervalMs,
  CHECKPOINT_BYTES_PER_PARAMETER,
  diskIntervalMs,
  MAX_REPLAYED_MERGES,
} from '../../src/coordinator/core/lifecycle/intervals.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { FigureCache } from '../common/figure-cache.ts';
import type { Figure } from '../common/figures.ts';
import { findPyTorch, hasGpu } from '../common/pytorch.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import type { Link } from '../common/throttle.ts';
import { CACHE, type Recording, record } from './cluster.ts';
import { lossGap } from './loss-gap.ts';
import { type Shares, sharesOf, sum } from './shares.ts';

const BASE = 'HuggingFaceTB/SmolLM2-135M';
/** Assumed for a gaming GPU. */
const TOKENS_PER_S = 30_000;
/** A day at that speed, with the default batch of 2,048 tokens. */
const STEPS = 1_250_000;
const DAY_MS = 86_400_000;
const LENGTHS = {
  long: { stop: { steps: STEPS }, warmUpS: 180, minS: 600 },
  short: { stop: { steps: STEPS, minutes: 10 }, warmUpS: 30, minS: 60 },
} as const;
const MAX_GB_PER_DAY = 100;
const HOME_LINK: Link = { bitsPerS: 20e6, downBitsPerS: 100e6, roundTripMs: 80, loss: 0 };

interface Scenario {
  readonly id: string;
  readonly model: object;
  readonly slowdowns: readonly number[];
  readonly link?: Link;
  readonly minPercent: number;
}

const [LORA, FULL] = [{ base: BASE, lora: {} }, { base: BASE }];
const LOCAL_FULL: Scenario = { id: 'local.full', model: FULL, slowdowns: [1], minPercent: 95 };
const SCENARIOS: readonly Scenario[] = [
  { id: 'local.lora', model: LORA, slowdowns: [1], minPercent: 95 },
  LOCAL_FULL,
  { id: 'mixed.lora', model: LORA, slowdowns: [8, 4, 2, 1], link: HOME_LINK, minPercent: 90 },
  { id: 'wan.full', model: FULL, slowdowns: [1, 1], link: HOME_LINK, minPercent: 90 },
];

export async function utilization(options: BenchOptions): Promise<boolean> {
  const python = findPyTorch();
  if (python === undefined) {
    console.error('The islands need PyTorch: run `npm run pytorch`, or set HELIOTROPE_PYTHON.');
    return false;
  }
  const gpu = hasGpu(python);
  const cache = new FigureCache(path.join(CACHE, 'figures.jsonl'));
  const measured = new Map<Scenario, readonly Figure[]>();
  const figuresOf = async (scenario: Scenario): Promise<readonly Figure[]> => {
    const part = `${scenario.id} ${options.short ? 'short' : 'long'} ${gpu ? 'gpu' : 'emulated'}`;
    const figures = measured.get(scenario) ?? (await cache.of(part, () => measure(scenario, python, gpu, options)));
    measured.set(scenario, figures);
    return figures;
  };
  const diskWrites = async (): Promise<readonly Figure[]> =>
    (await figuresOf(LOCAL_FULL))
      .filter(({ id }) => id.endsWith('.disk-writes'))
      .map(({ value, unit, note }) => ({
        ...{ id: 'utilization.disk-writes', value, unit, note: `as in local.full; ${note}` },
        ...{ target: `≤ ${MAX_GB_PER_DAY}`, met: value <= MAX_GB_PER_DAY },
      }));
  const sections: readonly Section[] = [
    ...SCENARIOS.map((scenario) => ({ id: scenario.id, figures: () => figuresOf(scenario) })),
    { id: 'disk-writes', figures: diskWrites },
    { id: 'mixed.loss-gap', figures: () => cache.of(`loss-gap ${options.short}`, () => lossGap(options)) },
  ];
  return runSections('utilization', sections, options);
}

async function measure(scenario: Scenario, python: string, gpu: boolean, { short }: BenchOptions): Promise<Figure[]> {
  const { id, model, slowdowns, link, minPercent } = scenario;
  const tokensPerS = gpu ? undefined : TOKENS_PER_S;
  const { stop, ...times } = LENGTHS[short ? 'short' : 'long'];
  const runFile = { model, data: path.join(PACKAGE_FOLDER, 'data/austen/*.txt'), stop };
  const traceFile = path.join(CACHE, `${id}.trace.json`);
  const recording = await record({ traceFile, runFile, slowdowns, link, python, tokensPerS, ...times });
  console.error(`  timeline: ${traceFile}`);
  const { allMerges, merges, spans } = recording;
  const [shares, withWarmUp] = [merges, allMerges].map((each) =>
    slowdowns.map((slowdown, i) => sharesOf(i, each, spans[i]!, tokensPerS && tokensPerS / slowdown)),
  ) as [Shares[], Shares[]];
  const percentOf = (islands: readonly Shares[]): number => 100 * Math.min(...islands.map(({ merged }) => merged));
  const method = gpu ? 'on the GPU' : 'emulated';
  const percent = percentOf(shares);
  const length = `${shares[0]!.seconds.toFixed(0)} s, ${merges.length - 1} rounds; ${percentOf(withWarmUp).toFixed(1)} % from the first merge on`;
  const diskWrites = diskWritesOf(scenario, recording, method);
  const hasDiskWrites = Number.isFinite(diskWrites.value);
  if (!hasDiskWrites) console.error('  no figure of disk writes: the counters in /proc/PID/io could not be read');
  return [
    {
      ...{ id: `utilization.${id}`, value: percent, unit: '%', target: `≥ ${minPercent}`, met: percent >= minPercent },
      note: `${method}; ${length}${shares.length > 1 ? '; the least busy island' : ''}`,
    },
    ...shares.map(({ merged, activities }, i) => ({
      ...{ id: `utilization.${id}.island-${i + 1}`, value: 100 * merged, unit: '%', target: null, met: null },
      note: `${method}; ${[...activities].map(([name, share]) => `${name} ${(100 * share).toFixed(1)} %`).join(', ')}`,
    })),
    ...(hasDiskWrites ? [diskWrites] : []),
  ];
}

/**
 * The daily writes of the machine that writes most. Over loopback, the host and its island share one. Checkpoints can be
 * hours apart, so their measured size is counted at the host's shortest interval, or at the observed one if that is shorter.
 * So are the weights that the host saves with each validation, since a fine-tune keeps its best model.
 */
function diskWritesOf({ id, link }: Scenario, recording: Recording, method: string): Figure {
  const { merges, checkpointBytes, trainedParameters } = recording;
  const [first, last] = [merges[0]!, merges.at(-1)!];
  const [windowMs, checkpoints] = [last.atMs - first.atMs, last.checkpoints - first.checkpoints];
  const roundMs = windowMs / (merges.length - 1);
  // The host checks its intervals only after a merge (`isCheckpointDue`, `isValidationDue`).
  const inWholeRounds = (ms: number): number => roundMs * Math.ceil(ms / roundMs);
  const intervalMs = Math.min(
    inWholeRounds(diskIntervalMs(CHECKPOINT_BYTES_PER_PARAMETER * trainedParameters)),
    MAX_REPLAYED_MERGES * roundMs,
    windowMs / Math.max(0, checkpoints - 1),
  );
  const validations = last.validations - first.validations;
  const validationMs = Math.min(
    inWholeRounds(bestModelIntervalMs(trainedParameters, DAY_MS)),
    windowMs / Math.max(0, validations - 1),
  );
  const daily = last.writtenBytes.map((bytes, i) => {
    const modelBytes = i === 0 ? Float32Array.BYTES_PER_ELEMENT * trainedParameters : 0;
    const periodicBytes = checkpoints * checkpointBytes[i]! + validations * modelBytes;
    const otherBytes = Math.max(0, bytes - first.writtenBytes[i]! - periodicBytes);
    return (DAY_MS * (otherBytes / windowMs + checkpointBytes[i]! / intervalMs + modelBytes / validationMs)) / 1e9;
  });
  const parts = `host ${daily[0]!.toFixed(1)}, island ${Math.max(...daily.slice(1)).toFixed(1)}`;
  const sizes = checkpointBytes.slice(0, 2).map((bytes) => (bytes / 1e9).toFixed(2));
  return {
    ...{ id: `utilization.${id}.disk-writes`, unit: 'GB/day', target: null, met: null },
    value: link === undefined ? sum(daily) : Math.max(...daily),
    note: `${method}; ${parts}; checkpoints of ${sizes.join(' + ')} GB every ${(intervalMs / 60_000).toFixed(0)} min, the best model every ${(validationMs / 60_000).toFixed(0)} min`,
  };
}
