import { readFileSync } from 'node:fs';
import path from 'node:path';
import { stringify } from 'yaml';
import { configReader } from '../../ml/models/config-reader.ts';
import { isLanguage, type LanguageConfig, readModelConfig } from '../../ml/models/model.ts';
import { AVERAGINGS } from '../../outer/averaging/index.ts';
import { OUTER_OPTIMIZERS } from '../../outer/outer-optimizer.ts';
import { roundsOfOne } from '../../outer/sampling.ts';
import { chooseSettings, type DifferentialPrivacy, type RunShape, roundsIn, STRATEGIES } from '../../outer/settings.ts';
import { noiseFor } from '../../privacy/differential/accountant.ts';
import { isEndless } from '../../protocol/endless.ts';
import { isQuestion } from '../../protocol/question.ts';
import { type Job, jobSchema, type RunFile, runFileSchemaOf, USUAL_MERGES } from '../../protocol/run-file.ts';
import { parseYaml } from '../../yaml-document.ts';
import { asNamed, placeOfModel } from '../hub-model.ts';
import { optimizerOf, resolveInner } from './inner-defaults.ts';
import { questionFile, questionJob } from './question-file.ts';
import { readSource } from './source-file.ts';

/**
 * Reads and validates a run file, and makes every choice that it leaves open.
 *
 * @param islands instead of the file's number: defaults follow it
 * @throws HelioError HELIO-1001 with file, line and column, or why it cannot be read
 */
export function readRunFile(file: string, islands?: number): { readonly job: Job; readonly folder: string } {
  const source = readSource(file, {
    code: 'HELIO-1001',
    what: 'run file',
    where: 'Check its name; `heliotrope train --help` shows a file to start from.',
  });
  const folder = path.dirname(path.resolve(file));
  return { job: resolveRunFile(source, file, folder, { islands }), folder };
}

interface Instead {
  /** What a model's name means: a folder, or a model of the Hub. */
  readonly place?: (named: string) => string;
  readonly islands?: number | undefined;
}

/**
 * The same of a text that was sent.
 *
 * @param file what it is called
 * @param folder where relative paths start
 */
export function resolveRunFile(
  source: string,
  file: string,
  folder: string,
  { place = (named) => asNamed(named, folder), islands }: Instead = {},
): Job {
  const name = path
    .basename(file)
    .replace(/\.ya?ml$/, '')
    .replace(/[^A-Za-z0-9._-]/g, '-');
  const read = withNamedModels(parseRunFile(source, file), place);
  const base = read.model.base === undefined ? undefined : lookAtBase(read.model.base, folder);
  const context = read.context ?? (base === undefined ? FRESH_CONTEXT : Math.min(base.contextLength, BASE_CONTEXT));
  return resolveJob({ ...read, context, islands: islands ?? read.islands }, name, base?.width);
}

/** Models of the Hub are known as such from here on. */
function withNamedModels(file: RunFile, place: (named: string) => string): RunFile {
  const { base, weights } = file.model;
  const named = (model: string | undefined) => (model === undefined ? undefined : place(model));
  return { ...file, model: { ...file.model, base: named(base), weights: named(weights) } };
}

export const runFileSchema = runFileSchemaOf({ averagings: AVERAGINGS.names, optimizers: OUTER_OPTIMIZERS.names });

/** @param source YAML text; @param file its name, for messages */
export const parseRunFile = (source: string, file: string): RunFile =>
  parseYaml(source, { file, schema: runFileSchema, code: 'HELIO-1001', published: 'schema/run.schema.json' });

/**
 * Every choice made: a strategy's settings under what the file says, and Muon's or AdamW's own rate.
 *
 * @param baseWidth of the base, where there is one and it can be read
 */
export function resolveJob(file: RunFile, name: string, baseWidth?: number): Job {
  if (file.question !== undefined) return questionJob(file, file.question, name);
  const { strategy, ...given } = file.outer;
  const { steps } = file.stop;
  const withoutEnd = isEndless(steps);
  // Under masks numbers are added up as they are: other codecs have a scale for each block.
  const exact = given.secureAggregation === undefined ? {} : ({ upCodec: 'f32' } as const);
  const codecs = { upCodec: given.upCodec, downCodec: given.downCodec, ...exact };
  const shape = { islands: file.islands, steps, inner: optimizerOf(file), innerSteps: given.innerSteps, ...codecs };
  const twoBits = suitsTwoBits(file, shape);
  const usual = STRATEGIES[strategy]({ ...shape, twoBits });
  const { innerSteps = usual.innerSteps, startSteps = usual.startSteps } = given;
  const { innerStepsGrowth = usual.innerStepsGrowth } = given;
  const rounds = roundsIn(steps, { innerSteps, innerStepsGrowth, startSteps });
  const isShorter = given.innerSteps === undefined && innerSteps < chooseSettings(shape).innerSteps;
  // A small model has fewer layers than a strategy has fragments, and short rounds fewer steps.
  const { layers = usual.fragments } = file.model;
  const fragments = Math.min(usual.fragments, layers, innerSteps);
  return jobSchema.parse({
    ...file,
    ...(twoBits && isShorter ? asOftenInShortRounds(file) : {}),
    data: file.data ?? { private: true },
    name: file.name ?? name,
    context: file.context ?? FRESH_CONTEXT,
    inner: resolveInner(file, twoBits ? { innerSteps } : undefined, baseWidth),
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

/**
 * Whether the default rule sends in two bits. That was measured for a new language model with Muon, in plain rounds. Two bits without error feedback shorten an update and
 * coarsen it: so whoever says how updates travel, are averaged or are stepped along keeps four, which do to them what is said.
 */
function suitsTwoBits(file: RunFile, shape: RunShape): boolean {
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

/** Rounds are half as long in two bits: to validate and to save is not to take twice the time for that. */
const asOftenInShortRounds = ({ evaluation, checkpoints }: RunFile) => ({
  evaluation: { everyMerges: 2 * USUAL_MERGES.evaluation, ...evaluation },
  checkpoints: { everyMerges: 2 * USUAL_MERGES.checkpoints, ...checkpoints },
});

/** How many sums any one island is in. */
const sumsOfOne = ({ outer: { sampling }, islands }: RunFile, rounds: number): number =>
  sampling === undefined ? rounds : roundsOfOne(sampling, islands, rounds);

/** As much noise as lets ε last for all merges of the run. */
function withNoise(privacy: RunFile['outer']['differentialPrivacy'], rounds: number): DifferentialPrivacy | undefined {
  if (privacy === undefined) return undefined;
  return { ...privacy, noise: privacy.noise ?? noiseFor(privacy.epsilon, privacy.delta, rounds) };
}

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
