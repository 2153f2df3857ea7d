import { fineTuneRates } from '../../outer/elastic.ts';
import { maxRoundsPerIsland } from '../../outer/sampling.ts';
import { type DifferentialPrivacy, roundsIn } from '../../outer/settings.ts';
import { chooseSettings, type RunShape, STRATEGIES } from '../../outer/strategies.ts';
import { NON_ROBUST_RULES } from '../../outer/up-codecs.ts';
import { noiseFor } from '../../privacy/differential/accountant.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import { DEFAULT_SIZE } from '../../protocol/run-file/model.ts';
import { DEFAULT_MERGE_INTERVALS, DEFAULT_TIME_SHARES, type RunFile } from '../../protocol/run-file/run-file.ts';
import { elasticFineTuneOf, isFineTune, singleIslandOuter } from './fine-tune-defaults.ts';
import { optimizerOf } from './inner-defaults.ts';

/** The strategy's settings, overridden by those in the file. @param twoBits the result of {@link suitsTwoBits} */
export function resolveOuter(file: RunFile, twoBits: boolean) {
  const { strategy, ...given } = file.outer;
  const { steps } = file.stop;
  const usual = STRATEGIES[strategy]({ ...shapeOf(file), twoBits });
  const { innerSteps = usual.innerSteps, startSteps = usual.startSteps } = given;
  const { innerStepsGrowth = usual.innerStepsGrowth } = given;
  const rounds = roundsIn(steps, { innerSteps, innerStepsGrowth, startSteps });
  // Limit the strategy's fragments to the model's layers and to the steps in a round.
  const { layers = usual.fragments } = file.model;
  return {
    strategy,
    ...(isMeasuredByDefault(file) && { schedule: 'measured' as const }),
    ...(handsOverByDefault(file) && { handOver: true }),
    ...usual,
    tailAverage: tailAverageOf(steps, rounds, twoBits),
    fragments: Math.min(usual.fragments, layers, innerSteps),
    ...singleIslandOuter(file),
    ...secureAggregationDefaults(file),
    ...adaptiveDefaults(file),
    ...elasticDefaults(file),
    ...(weighsByExamples(file) && { weightByExamples: true }),
    ...given,
    innerSteps,
    differentialPrivacy: withNoise(given.differentialPrivacy, sumsPerIsland(file, rounds)),
  };
}

/**
 * The default rule adapts to the islands and their links. A started run's file names its codecs, so it gets no new
 * default, and a run of an earlier version stays as it was.
 */
function adaptiveDefaults(file: RunFile) {
  if (!followsDefaultRule(file)) return {};
  const { overlapSteps, schedule } = file.outer;
  return { adaptiveRates: true, adaptiveOverlap: overlapSteps === undefined && schedule !== 'fixed' };
}

/**
 * Whether rounds follow measured times. Any explicit `outer` setting keeps them exact, and so does a started run's file,
 * which names them all. Unequal steps would favor the faster sites of a federation, and change what ε covers.
 */
function isMeasuredByDefault({
  outer: {
    strategy,
    handOver: _,
    dataAssignment: __,
    elastic: ___,
    sliceElements: ____,
    fastLinkCodec: _____,
    ...given
  },
  data,
  model,
  inner,
}: RunFile): boolean {
  const isFederation = data?.private === true && model.architecture !== 'external';
  const isSet = Object.values(given).some((value) => value !== undefined);
  return strategy === 'auto' && !isSet && !isFederation && inner.differentialPrivacy === undefined;
}

/** The settings of an elastic run for its planned islands. A started run's file sets every key, and stays as it is. */
function elasticDefaults(file: RunFile) {
  const { elastic = isElasticByDefault(file), strategy } = file.outer;
  if (!elastic) return {};
  const optimizer = elasticFineTuneOf(file, { ...file.outer, elastic }, optimizerOf(file));
  return { elastic, ...(optimizer && strategy === 'auto' && fineTuneRates(optimizer, file.islands)) };
}

/** The rule was measured on language models whose islands all read the same kind of data. */
function isElasticByDefault(file: RunFile): boolean {
  const { schedule, ...outer } = file.outer;
  const isMeasuredKind = isFineTune(file) ? optimizerOf(file) !== 'sgd' : followsDefaultRule(file);
  return isMeasuredKind && file.rl === undefined && schedule !== 'fixed' && isMeasuredByDefault({ ...file, outer });
}

/** Like the measured schedule, hand-over leaves runs with explicit settings and started runs as they are. */
const handsOverByDefault = (file: RunFile): boolean =>
  file.islands === 1 &&
  file.outer.dataAssignment !== 'shards' &&
  isMeasuredByDefault(file) &&
  file.data?.private !== true &&
  file.model.architecture !== 'external' &&
  file.rl === undefined;

/** With a measured schedule, validation and checkpoints get a share of the time, unless the file sets their interval. */
export function withTimeShares(file: RunFile): RunFile {
  if (file.outer.schedule !== 'measured' && !isMeasuredByDefault(file)) return file;
  const shareOf = (key: keyof typeof DEFAULT_TIME_SHARES) =>
    file[key].everyMerges === undefined && { maxTimeShare: file[key].maxTimeShare ?? DEFAULT_TIME_SHARES[key] };
  return {
    ...file,
    evaluation: { ...file.evaluation, ...shareOf('evaluation') },
    checkpoints: { ...file.checkpoints, ...shareOf('checkpoints') },
  };
}

const FEDAVG_FAMILY: readonly string[] = ['fedavg', 'fedavgm', 'fedadam', 'fedyogi', 'fedprox', 'scaffold'];

/**
 * Whether sites are weighted by their examples by default. Shards of the host's data are equally large, and their
 * islands may be untrusted. A started run's file names `weighting`, so a run of an earlier version keeps its weights.
 */
function weighsByExamples({ data, model, inner, outer }: RunFile): boolean {
  const isOwnLoop = model.architecture === 'external';
  const isFederated = FEDAVG_FAMILY.includes(outer.strategy) || (outer.strategy === 'auto' && !isOwnLoop);
  return (
    isFederated &&
    (isOwnLoop || (data?.private === true && model.architecture !== 'question')) &&
    (outer.weighting ?? outer.siteWeights ?? outer.differentialPrivacy ?? inner.differentialPrivacy) === undefined &&
    NON_ROBUST_RULES.has(outer.averaging ?? 'mean')
  );
}

/** Parameter γ of the running weight average that becomes the final model; 0 disables it (docs/design/decisions.md). */
function tailAverageOf(steps: number, rounds: number, twoBits: boolean): number {
  // With 2-bit updates the learning rate stays high for longer, so there is more noise to average out.
  if (isEndless(steps)) return twoBits ? 10 : 16;
  // A short run gains almost nothing, and sending the average for validation costs as many bytes as eight rounds.
  return twoBits && steps >= 1_600 && rounds >= 100 ? 16 : 0;
}

/** Secure aggregation sums values without decoding, which rules out codecs with per-block scales. */
const secureAggregationDefaults = ({ outer }: RunFile) =>
  outer.secureAggregation === undefined ? {} : ({ upCodec: 'f32' } as const);

function shapeOf(file: RunFile): RunShape {
  const { innerSteps, upCodec, downCodec } = file.outer;
  const run = { islands: file.islands, steps: file.stop.steps, inner: optimizerOf(file) };
  return { ...run, innerSteps, upCodec, downCodec, ...secureAggregationDefaults(file) };
}

/** Whether the default strategy uses 2-bit updates. */
export function suitsTwoBits(file: RunFile): boolean {
  const { width = DEFAULT_SIZE.width, layers = DEFAULT_SIZE.layers, tied } = file.model;
  const isConfirmed = width <= MAX_TWO_BIT.width && layers * width ** 2 <= MAX_TWO_BIT.layers * MAX_TWO_BIT.width ** 2;
  // The 2-bit codec cannot encode zero, so the unused rows of an untied embedding matrix would drift.
  return followsDefaultRule(file) && isConfirmed && tied !== false;
}

/** The largest model on which 2-bit updates beat int4 in a run of 400 steps. */
const MAX_TWO_BIT = { layers: 2, width: 256 } as const;

/**
 * Whether this is the kind of run that the default rule was measured on: a new language model with Muon in plain
 * rounds. Without error feedback, 2-bit updates shrink and coarsen an update, so a file that sets a codec, averaging
 * rule or outer optimizer gets 4 bits, where those settings behave as specified.
 */
export function followsDefaultRule(file: RunFile): boolean {
  const shape = shapeOf(file);
  const { model, inner } = file;
  const { strategy, ...given } = file.outer;
  const isNew = (model.architecture === 'llama' || model.architecture === 'gpt2') && model.base === undefined;
  const ruled: Readonly<Record<string, unknown>> = { ...chooseSettings({ ...shape, twoBits: true }) };
  // A key set to its default keeps 2-bit updates. An explicit codec or averaging rule never does: users set those to
  // compare them, so every choice gets the same 4-bit defaults.
  const isPlain = Object.entries(given).every(
    ([key, value]) => TWO_BIT_COMPATIBLE_KEYS.has(key) || (value === ruled[key] && !/Codec$|^averaging$/.test(key)),
  );
  const isMuon = shape.inner === 'muon' && inner.differentialPrivacy === undefined;
  return strategy === 'auto' && isNew && isPlain && isMuon;
}

/** `outer` keys that are compatible with 2-bit updates: merge timing, island weighting and weight averaging. */
export const TWO_BIT_COMPATIBLE_KEYS: ReadonlySet<string> = new Set<keyof RunFile['outer']>([
  'schedule',
  'handOver',
  'dataAssignment',
  'innerSteps',
  'innerStepsGrowth',
  'startSteps',
  'stepsBySpeed',
  'quorum',
  'graceS',
  'weighting',
  'weightByExamples',
  'siteWeights',
  'normBound',
  'tailAverage',
  'adaptiveRates',
  'elastic',
  'adaptiveOverlap',
  'sliceElements',
  'fastLinkCodec',
]);

/** 2-bit runs have shorter rounds, so they validate and checkpoint after twice as many merges, at equal cost. */
export function shortRoundIntervals(file: RunFile, innerSteps: number) {
  const isShorter = file.outer.innerSteps === undefined && innerSteps < chooseSettings(shapeOf(file)).innerSteps;
  if (!isShorter) return {};
  return {
    evaluation: { everyMerges: 2 * DEFAULT_MERGE_INTERVALS.evaluation, ...file.evaluation },
    checkpoints: { everyMerges: 2 * DEFAULT_MERGE_INTERVALS.checkpoints, ...file.checkpoints },
  };
}

/** The maximum number of rounds (secure sums) that one island contributes to, for privacy accounting. */
const sumsPerIsland = ({ outer: { sampling }, islands }: RunFile, rounds: number): number =>
  sampling === undefined ? rounds : maxRoundsPerIsland(sampling, islands, rounds);

/** Calibrates the noise so that ε lasts for all merges of the run. */
function withNoise(privacy: RunFile['outer']['differentialPrivacy'], rounds: number): DifferentialPrivacy | undefined {
  if (privacy === undefined) return undefined;
  return { ...privacy, noise: privacy.noise ?? noiseFor(privacy.epsilon, privacy.delta, rounds) };
}
