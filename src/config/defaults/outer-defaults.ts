import { roundsOfOne } from '../../outer/sampling.ts';
import { chooseSettings, type DifferentialPrivacy, type RunShape, roundsIn, STRATEGIES } from '../../outer/settings.ts';
import { noiseFor } from '../../privacy/differential/accountant.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import { type RunFile, USUAL_MERGES } from '../../protocol/run-file/run-file.ts';
import { optimizerOf } from './inner-defaults.ts';

/** What a run file leaves open of `outer`. */

/**
 * A strategy's settings under what the file says.
 *
 * @param twoBits as {@link suitsTwoBits} says
 */
export function resolveOuter(file: RunFile, twoBits: boolean) {
  const { strategy, ...given } = file.outer;
  const { steps } = file.stop;
  const usual = STRATEGIES[strategy]({ ...shapeOf(file), twoBits });
  const { innerSteps = usual.innerSteps, startSteps = usual.startSteps } = given;
  const { innerStepsGrowth = usual.innerStepsGrowth } = given;
  const rounds = roundsIn(steps, { innerSteps, innerStepsGrowth, startSteps });
  // A small model has fewer layers than a strategy has fragments, and short rounds fewer steps.
  const { layers = usual.fragments } = file.model;
  return {
    strategy,
    ...usual,
    tailAverage: tailAverageOf(steps, rounds, twoBits),
    fragments: Math.min(usual.fragments, layers, innerSteps),
    ...underMasks(file),
    ...given,
    innerSteps,
    differentialPrivacy: withNoise(given.differentialPrivacy, sumsOfOne(file, rounds)),
  };
}

/** γ of the mean of merges that a run ends with: docs/decisions/0023-no-end-date.md and 0025-default-rule.md. */
function tailAverageOf(steps: number, rounds: number, twoBits: boolean): number {
  // In two bits the rate stays high for longer, and there is more noise to average out.
  if (isEndless(steps)) return twoBits ? 10 : 16;
  // A short planned run gains next to nothing. And whoever measures the mean is sent it whole: as many bytes as eight rounds.
  return twoBits && steps >= 1_600 && rounds >= 100 ? 16 : 0;
}

/** Numbers are added up as they are there: other codecs have a scale for each block. */
const underMasks = ({ outer }: RunFile) => (outer.secureAggregation === undefined ? {} : ({ upCodec: 'f32' } as const));

function shapeOf(file: RunFile): RunShape {
  const { innerSteps, upCodec, downCodec } = file.outer;
  const run = { islands: file.islands, steps: file.stop.steps, inner: optimizerOf(file) };
  return { ...run, innerSteps, upCodec, downCodec, ...underMasks(file) };
}

/**
 * Whether the default rule sends in two bits. That was measured for a new language model with Muon, in plain rounds. Two bits without error feedback shorten an update and
 * coarsen it: so whoever says how updates travel, are averaged or are stepped along keeps four, which do to them what is said.
 */
export function suitsTwoBits(file: RunFile): boolean {
  const shape = shapeOf(file);
  const { model, inner } = file;
  const { strategy, ...given } = file.outer;
  const isNew = (model.architecture === 'llama' || model.architecture === 'gpt2') && model.base === undefined;
  // int2 has no code for zero: rows of an untied embedding that no token has touched would drift.
  const isTied = model.tied !== false;
  const ruled: Readonly<Record<string, unknown>> = { ...chooseSettings({ ...shape, twoBits: true }) };
  // To write out what the rule chooses changes nothing. But codecs and rules of averaging are named to be compared, and so all are in four bits.
  const isPlain = Object.entries(given).every(
    ([key, value]) => BESIDE_TWO_BITS.has(key) || (value === ruled[key] && !/Codec$|^averaging$/.test(key)),
  );
  const isMuon = shape.inner === 'muon' && inner.differentialPrivacy === undefined;
  return strategy === 'auto' && isNew && isTied && isPlain && isMuon;
}

/** Of `outer`: when islands are merged and who counts, and what is kept beside the model. */
const BESIDE_TWO_BITS: ReadonlySet<string> = new Set<keyof RunFile['outer']>([
  'innerSteps',
  'innerStepsGrowth',
  'startSteps',
  'stepsBySpeed',
  'quorum',
  'graceS',
  'weighting',
  'siteWeights',
  'normBound',
  'tailAverage',
]);

/** Of a run in two bits whose rounds are shorter for that: to validate and to save is not to take twice the time. */
export function asOftenInShortRounds(file: RunFile, innerSteps: number) {
  const isShorter = file.outer.innerSteps === undefined && innerSteps < chooseSettings(shapeOf(file)).innerSteps;
  if (!isShorter) return {};
  return {
    evaluation: { everyMerges: 2 * USUAL_MERGES.evaluation, ...file.evaluation },
    checkpoints: { everyMerges: 2 * USUAL_MERGES.checkpoints, ...file.checkpoints },
  };
}

/** How many sums any one island is in. */
const sumsOfOne = ({ outer: { sampling }, islands }: RunFile, rounds: number): number =>
  sampling === undefined ? rounds : roundsOfOne(sampling, islands, rounds);

/** As much noise as lets ε last for all merges of the run. */
function withNoise(privacy: RunFile['outer']['differentialPrivacy'], rounds: number): DifferentialPrivacy | undefined {
  if (privacy === undefined) return undefined;
  return { ...privacy, noise: privacy.noise ?? noiseFor(privacy.epsilon, privacy.delta, rounds) };
}
