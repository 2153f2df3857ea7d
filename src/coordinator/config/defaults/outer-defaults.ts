/** The `outer` section: the strategy's preset, adjusted to the run. */

import { GAIN_EXPONENT, PLAIN_AVERAGE, TARGET_ROUNDS } from '../../../exchange/outer/elastic.ts';
import { maxRoundsPerIsland } from '../../../exchange/outer/sampling.ts';
import { isPlainRounds, type OuterSettings, roundsIn } from '../../../exchange/outer/settings.ts';
import { chooseSettings, type RunShape, STRATEGIES } from '../../../exchange/outer/strategies.ts';
import { NON_ROBUST_RULES } from '../../../exchange/outer/up-codecs.ts';
import { noiseFor } from '../../../exchange/privacy/differential/accountant.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import { DEFAULT_SIZE } from '../../../exchange/protocol/run-file/model.ts';
import type { RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { isResolved } from '../../../exchange/protocol/run-file/run-file.ts';
import { because, type Choice, type Choices } from './choice.ts';
import { minLoneRound } from './classifier-defaults.ts';
import type { Facts } from './facts.ts';
import { elasticFineTuneOf, isFineTune } from './fine-tune-defaults.ts';
import { coarseCodecIn, type Obstacle, ownSetting, roundFeatures, STEP_KEYS } from './round-features.ts';
import { roundForIntervals } from './step-units.ts';
import { fineTunePace } from './validation-defaults.ts';

export interface Merging {
  readonly choices: Choices;
  readonly innerSteps: number;
  /** Whether a new language model trains under the default rule (docs/design/decisions.md). */
  readonly isTuned: boolean;
  readonly twoBits: boolean;
  /** Whether 2-bit updates have made the rounds shorter than usual. */
  readonly hasShortRounds: boolean;
  /** Whether the file has its own outer optimizer, learning rate or momentum. */
  readonly hasOwnStep: boolean;
  /** Whether this is a new fine-tune with elastic merges, whose islands are assigned their work. */
  readonly sharesFineTune: boolean;
  readonly isResolved: boolean;
}

const outer = (reason: string, values: object): Choice => because(reason, 'outer', values);

/** @param file with its length and its inner optimizer */
export function mergingOf(file: RunFile, facts: Facts): Merging {
  const { strategy, ...given } = file.outer;
  const { islands, stop } = file;
  const isAuto = strategy === 'auto';
  const rule = ruleOf(file, facts);
  const twoBits = rule.isTuned && rule.isSmall;
  const { gainExponent } = rule;
  const presetFor = (innerSteps?: number) =>
    STRATEGIES[strategy]({ ...shapeOf(file), innerSteps, twoBits, gainExponent });
  const byLength = presetFor().innerSteps;
  const mayShorten = isAuto && isPlainRounds({ ...presetFor(), ...given } as OuterSettings);
  const pace = mayShorten ? fineTunePace(file, byLength, facts) : undefined;
  const paced = pace
    ? Math.min(Math.max(byLength, minLoneRound(file)), Math.max(pace.interval, Math.ceil(pace.epoch)))
    : byLength;
  const fitted = mayShorten ? roundForIntervals(file, paced) : undefined;
  const usualSteps = fitted ?? paced;
  const { innerSteps = usualSteps } = given;
  const preset = { ...presetFor(innerSteps), innerSteps: usualSteps };
  const planned = { ...preset, ...given } as OuterSettings;
  const rounds = roundsIn(stop.steps, planned);
  const features = roundFeatures(file, preset, rule, facts.data !== undefined && !facts.hasBegun, isResolved(file));
  const optimizer = elasticFineTuneOf(file, { ...given, elastic: features.hasElasticRates }, file.inner.optimizer!);
  const isLone = isAuto && isFineTune(file) && islands === 1;
  const isShared = isAuto && optimizer !== undefined && features.assignsWork;
  const step = isLone || isShared ? PLAIN_AVERAGE : undefined;
  const { upCodec, downCodec, errorFeedback, rate, momentum } = preset;
  const privacy = given.differentialPrivacy;
  const sums = given.sampling === undefined ? rounds : maxRoundsPerIsland(given.sampling, islands, rounds);
  const choices = [
    outer(`part of outer.strategy ${strategy}`, preset),
    ...(isAuto
      ? [
          outer('grows with the square root of the steps', { innerSteps: byLength }),
          outer('measured for this inner optimizer, islands and number of rounds', { rate, momentum }),
          twoBits
            ? outer('2-bit updates beat 4-bit ones on small new models', { upCodec, downCodec, errorFeedback })
            : outer('4 bits with error feedback need an eighth of the bytes', { upCodec, downCodec }),
        ]
      : []),
    usualSteps < byLength && outer('one epoch, as only merged models are validated', { innerSteps: usualSteps }),
    paced > byLength && outer('a single island gains nothing from more merges', { innerSteps: paced }),
    fitted !== undefined && outer('a divisor of everySteps', { innerSteps: fitted }),
    outer('averaging the last merges helps only endless runs, and long ones with 2-bit updates', {
      tailAverage: tailAverageOf(stop.steps, rounds, twoBits),
    }),
    preset.fragments > 1 &&
      outer("the strategy's, but at most one per layer and per step of a round", {
        fragments: Math.min(preset.fragments, file.model.layers ?? Infinity, innerSteps),
      }),
    step !== undefined && outer("the plain mean of the islands' weights", step),
    isLone &&
      outer('a single island trains as an ordinary loop would', {
        ...step,
        upCodec: 'f32',
        downCodec: 'f32',
        tailAverage: 0,
      }),
    given.secureAggregation !== undefined &&
      outer('a secure sum adds values without decoding them', { upCodec: 'f32' }),
    rule.isTuned &&
      outer('a new model adapts to its islands, and to their links unless the schedule is fixed', {
        adaptiveRates: true,
        gainExponent,
        adaptiveOverlap: given.schedule !== 'fixed',
      }),
    rule.isTuned &&
      features.isMeasured &&
      innerSteps === usualSteps &&
      outer("more merges lower a new model's loss, as far as the links carry them", { targetRounds: TARGET_ROUNDS }),
    rule.isTuned && features.hasRanges && islands > 1 && warmStartOf(file),
    weighsByExamples(file) && outer('sites count by the size of their data, as in FedAvg', { weightByExamples: true }),
    privacy !== undefined &&
      because('the least noise with which ε lasts for all merges', 'outer.differentialPrivacy', {
        noise: privacy.noise ?? noiseFor(privacy.epsilon, privacy.delta, sums),
      }),
    ...features.choices,
  ];
  return {
    choices,
    innerSteps,
    isTuned: rule.isTuned,
    twoBits,
    hasShortRounds: twoBits && innerSteps === byLength && byLength < chooseSettings(shapeOf(file)).innerSteps,
    hasOwnStep: ownSetting(file, { ...preset, ...step }, STEP_KEYS) !== undefined,
    sharesFineTune: isShared && !isResolved(file),
    isResolved: isResolved(file),
  };
}

function warmStartOf({ outer: { maxTrafficGB, warmStart } }: RunFile): Choice {
  if (maxTrafficGB === undefined || warmStart !== undefined)
    return outer('an empty optimizer state raises the loss of a new model', { warmStart: true });
  const why = 'the cap cannot limit how often an island uploads its optimizer state';
  return because(why, 'outer', {}, `outer.maxTrafficGB turns off outer.warmStart, because ${why}.`);
}

const FEDAVG_FAMILY: readonly string[] = ['fedavg', 'fedavgm', 'fedadam', 'fedyogi', 'fedprox', 'scaffold'];

/**
 * Shards of the host's data are equally large, and their islands may be untrusted. A file that names a weighting gets
 * that one, also `tokens`, with which sites keep their sizes private. A stored run file always names one.
 */
function weighsByExamples(file: RunFile): boolean {
  const { data, model, inner, outer } = file;
  const isOwnLoop = model.architecture === 'external';
  const isFederated = FEDAVG_FAMILY.includes(outer.strategy) || (outer.strategy === 'auto' && !isOwnLoop);
  return (
    isFederated &&
    (isOwnLoop || data?.private === true) &&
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

function shapeOf({ islands, stop, inner, outer }: RunFile): RunShape {
  const upCodec = outer.secureAggregation === undefined ? outer.upCodec : 'f32';
  const { innerSteps, downCodec } = outer;
  return { islands, steps: stop.steps, inner: inner.optimizer!, innerSteps, upCodec, downCodec };
}

/** The largest model on which 2-bit updates beat int4 in a run of 400 steps. */
const MAX_TWO_BIT = { layers: 2, width: 256 } as const;

interface Rule {
  readonly isTuned: boolean;
  readonly isSmall: boolean;
  readonly gainExponent?: number;
  readonly obstacle?: Obstacle;
}

/**
 * The default rule was measured on new language models with Muon in plain rounds. Without error feedback, 2-bit updates
 * shrink and coarsen an update, so a file with its own codec, averaging rule or outer optimizer gets 4 bits, where
 * those settings behave as specified.
 */
function ruleOf(file: RunFile, { twoBits = true }: Facts): Rule {
  const { model, inner } = file;
  const { strategy, ...given } = file.outer;
  const { width = DEFAULT_SIZE.width, layers = DEFAULT_SIZE.layers } = model;
  const isConfirmed = width <= MAX_TWO_BIT.width && layers * width ** 2 <= MAX_TWO_BIT.layers * MAX_TWO_BIT.width ** 2;
  // The 2-bit codec cannot encode zero, so the unused rows of an untied embedding matrix would drift.
  const isSmall = twoBits && isConfirmed && model.tied !== false;
  const isNew = (model.architecture === 'llama' || model.architecture === 'gpt2') && model.base === undefined;
  const isMuon = inner.optimizer === 'muon' && inner.differentialPrivacy === undefined;
  if (!isNew || !isMuon || strategy !== 'auto' || isResolved(file)) return { isTuned: false, isSmall };
  const keys = Object.keys(given).filter((key) => !TWO_BIT_COMPATIBLE_KEYS.has(key));
  const settingBeside = (gainExponent: number | undefined): string | undefined => {
    const usual = { errorFeedback: true, ...chooseSettings({ ...shapeOf(file), twoBits: isSmall, gainExponent }) };
    return ownSetting(file, usual, keys) ?? coarseCodecIn(file);
  };
  const { gainExponent = GAIN_EXPONENT } = given;
  const setting = settingBeside(gainExponent);
  if (setting === undefined) return { isTuned: true, isSmall, gainExponent };
  // A file that spells out the outer step which 0.6.0 chose keeps that release's rule.
  if (given.gainExponent === undefined && settingBeside(undefined) === undefined) return { isTuned: true, isSmall };
  return { isTuned: false, isSmall, obstacle: { setting, why: 'the default rule was not measured with it' } };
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
  'gainExponent',
  'targetRounds',
  'maxTrafficGB',
  'warmStart',
  'maxInnerRateFactor',
  'adaptiveOverlap',
  'sliceElements',
  'fastLinkCodec',
]);
