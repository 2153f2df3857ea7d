import { readFileSync } from 'node:fs';
import path from 'node:path';
import { stringify } from 'yaml';
import { configReader } from '../../ml/models/config-reader.ts';
import { isLanguage, type LanguageConfig, readModelConfig } from '../../ml/models/model.ts';
import { roundsOfOne } from '../../outer/sampling.ts';
import { type DifferentialPrivacy, roundsIn, STRATEGIES } from '../../outer/settings.ts';
import { noiseFor } from '../../privacy/differential/accountant.ts';
import { isEndless } from '../../protocol/endless.ts';
import { isExternal } from '../../protocol/external.ts';
import { isQuestion } from '../../protocol/question.ts';
import { type Job, jobSchema, type RunFile, runFileSchema } from '../../protocol/run-file.ts';
import { parseYaml } from '../../yaml-document.ts';
import { asNamed, placeOfModel } from '../hub-model.ts';
import { questionFile, questionJob } from './question-file.ts';
import { readSource } from './source-file.ts';

/**
 * Reads and validates a run file, and makes every choice that it leaves open.
 *
 * @throws HelioError HELIO-1001 with file, line and column, or why it cannot be read
 */
export function readRunFile(file: string): { readonly job: Job; readonly folder: string } {
  const source = readSource(file, {
    code: 'HELIO-1001',
    what: 'run file',
    where: 'Check its name; `heliotrope train --help` shows a file to start from.',
  });
  const folder = path.dirname(path.resolve(file));
  return { job: resolveRunFile(source, file, folder), folder };
}

/**
 * The same of a text that was sent.
 *
 * @param file what it is called
 * @param folder where relative paths start
 * @param place what a model's name means: a folder, or a model of the Hub
 */
export function resolveRunFile(
  source: string,
  file: string,
  folder: string,
  place = (named: string): string => asNamed(named, folder),
): Job {
  const name = path
    .basename(file)
    .replace(/\.ya?ml$/, '')
    .replace(/[^A-Za-z0-9._-]/g, '-');
  const read = withNamedModels(parseRunFile(source, file), place);
  const base = read.model.base === undefined ? undefined : lookAtBase(read.model.base, folder);
  const context = read.context ?? (base === undefined ? FRESH_CONTEXT : Math.min(base.contextLength, BASE_CONTEXT));
  return resolveJob({ ...read, context }, name, base?.width);
}

/** Models of the Hub are known as such from here on. */
function withNamedModels(file: RunFile, place: (named: string) => string): RunFile {
  const { base, weights } = file.model;
  const named = (model: string | undefined) => (model === undefined ? undefined : place(model));
  return { ...file, model: { ...file.model, base: named(base), weights: named(weights) } };
}

/** @param source YAML text; @param file its name, for messages */
export const parseRunFile = (source: string, file: string): RunFile =>
  parseYaml(source, { file, schema: runFileSchema, code: 'HELIO-1001', published: 'schema/run.schema.json' });

/**
 * Every choice made: a strategy's settings under what the file says, and Muon's or AdamW's own rate.
 *
 * @param baseWidth of the base, where there is one and it can be read
 */
export function resolveJob(file: RunFile, name: string, baseWidth = NARROW): Job {
  if (file.question !== undefined) return questionJob(file, file.question, name);
  const { strategy, ...given } = file.outer;
  const { steps } = file.stop;
  const withoutEnd = isEndless(steps);
  // Under masks numbers are added up as they are: other codecs have a scale for each block.
  const exact = given.secureAggregation === undefined ? {} : ({ upCodec: 'f32' } as const);
  const codecs = { upCodec: given.upCodec, downCodec: given.downCodec, ...exact };
  const { optimizer = usualOptimizer(file) } = file.inner;
  const { rate = defaultRate(optimizer, file, baseWidth), adamRate = ADAM_SHARE * rate } = file.inner;
  const { schedule = withoutEnd ? 'inverse-time' : 'cosine' } = file.inner;
  // A rate that rises to the end of a short run would never be the one that was chosen.
  const { warmUpSteps = Math.min(WARM_UP_STEPS, Math.floor(steps / 2)) } = file.inner;
  const usual = STRATEGIES[strategy]({
    islands: file.islands,
    steps,
    inner: optimizer,
    innerSteps: given.innerSteps,
    ...codecs,
  });
  const { innerSteps = usual.innerSteps, startSteps = usual.startSteps } = given;
  const { innerStepsGrowth = usual.innerStepsGrowth } = given;
  const rounds = roundsIn(steps, { innerSteps, innerStepsGrowth, startSteps });
  // A small model has fewer layers than a strategy has fragments, and short rounds fewer steps.
  const { layers = usual.fragments } = file.model;
  const fragments = Math.min(usual.fragments, layers, innerSteps);
  return jobSchema.parse({
    ...file,
    data: file.data ?? { private: true },
    name: file.name ?? name,
    context: file.context ?? FRESH_CONTEXT,
    inner: {
      // Its rates are so much higher that the decay of the others would eat the model.
      ...(optimizer === 'sgd' ? { weightDecay: 0 } : {}),
      ...(strategy === 'scaffold' ? SCAFFOLD_INNER : {}),
      ...file.inner,
      optimizer,
      rate,
      adamRate,
      schedule,
      warmUpSteps,
    },
    outer: {
      strategy,
      ...usual,
      ...(withoutEnd ? { tailAverage: TAIL_AVERAGE } : {}),
      fragments,
      ...exact,
      ...given,
      differentialPrivacy: withNoise(given.differentialPrivacy, sumsOfOne(file, rounds)),
    },
  });
}

/** How many sums any one island is in. */
const sumsOfOne = ({ outer: { sampling }, islands }: RunFile, rounds: number): number =>
  sampling === undefined ? rounds : roundsOfOne(sampling, islands, rounds);

/** As much noise as lets ε last for all merges of the run. */
function withNoise(privacy: RunFile['outer']['differentialPrivacy'], rounds: number): DifferentialPrivacy | undefined {
  if (privacy === undefined) return undefined;
  return { ...privacy, noise: privacy.noise ?? noiseFor(privacy.epsilon, privacy.delta, rounds) };
}

/** Muon costs as much for each step of a large model as thousands of tokens: a base, which has learned with AdamW, goes on with that. */
function usualOptimizer(file: RunFile): Job['inner']['optimizer'] {
  if (file.outer.strategy === 'scaffold') return 'sgd';
  return isExternal(file) || (file.model.base !== undefined && file.model.lora === undefined) ? 'adamw' : 'muon';
}

/** Control variates are means of plain gradients. Those of a single island need not be short where the mean of all is nothing. */
const SCAFFOLD_INNER = { sgdMomentum: 0, clipNorm: 10 } as const;

/**
 * Muon's falls with the root of the run's length, and AdamW beside it has a share of it: docs/decisions/0012-inner-optimizer.md. A base has
 * learned already, and is not to unlearn that: the wider it is, the lower its rate (docs/decisions/0015-fine-tuning-rates.md).
 */
function defaultRate(optimizer: Job['inner']['optimizer'], { model, stop, outer }: RunFile, baseWidth: number): number {
  if (model.base !== undefined && model.lora !== undefined) return ADAPTERS[optimizer];
  if (model.base !== undefined) return Number((WHOLE[optimizer] * Math.min(1, NARROW / baseWidth)).toPrecision(2));
  const { steps } = stop;
  if (optimizer === 'muon' && isEndless(steps)) return MOST_MUON;
  if (optimizer === 'muon') {
    const rate = Math.min(MOST_MUON, Math.max(0.004, Number((0.6 / Math.sqrt(steps)).toPrecision(2))));
    // The mean of single steps is shorter than each of them, and nothing has drifted apart yet.
    return outer.strategy === 'data-parallel' ? 2 * rate : rate;
  }
  return optimizer === 'adamw' ? 0.004 : 0.05;
}
const MOST_MUON = 0.03;
const ADAPTERS = { muon: 0.005, adamw: 0.002, sgd: 0.05 } as const;
/** At a width of {@link NARROW}. */
const WHOLE = { muon: 0.002, adamw: 0.0005, sgd: 0.005 } as const;
const NARROW = 128;
const ADAM_SHARE = 0.8;
const WARM_UP_STEPS = 20;
/** γ of runs without an end: docs/decisions/0023-no-end-date.md. */
const TAIL_AVERAGE = 16;

const FRESH_CONTEXT = 128;
/** Of a base's thousands of positions few pay at the batches of an island, and memory grows with each. */
const BASE_CONTEXT = 256;

/** A base that cannot be read is the matter of whoever opens it. */
function lookAtBase(base: string, folder: string): Pick<LanguageConfig, 'contextLength' | 'width'> | undefined {
  try {
    const file = path.join(placeOfModel(base, folder), 'config.json');
    const model = readModelConfig(configReader(readFileSync(file, 'utf8'), file));
    return isLanguage(model) ? model : undefined;
  } catch {
    return undefined;
  }
}

/** Of a question what was asked: all else follows from that. */
export function writeRunFile(job: Job): string {
  if (isQuestion(job)) return stringify(questionFile(job));
  return stringify(isEndless(job.stop.steps) ? { ...job, stop: { ...job.stop, steps: 'endless' } } : job);
}
