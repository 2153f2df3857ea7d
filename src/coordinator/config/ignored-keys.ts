/**
 * The run-file keys that have no effect in some runs. They cause warnings, because earlier releases accepted them.
 * Conflicts are errors, in checks/. A test requires that every key of the schema is classified.
 */

import { classOrderOf } from '../../data/tables/labels.ts';
import { targetUpdates } from '../../exchange/outer/sampling.ts';
import { isPlainRounds, maxInnerSteps, roundsIn, sendsWhole } from '../../exchange/outer/settings.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import {
  assignsWork,
  handsOver,
  hasValidationData,
  holdsOutOwn,
  startsWarm,
  unitOf,
  validationSources,
} from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { count, integer } from '../../util/format.ts';
import { columnFinder } from '../../util/formats/cells.ts';
import type { YamlText } from '../../util/formats/yaml-document.ts';
import { type NoEffectRule, noEffectWarnings } from '../../util/no-effect.ts';
import { keyLabelsOf, writtenKeys } from './written-keys.ts';

/** Facts about a run besides its settings. Rules that need a missing fact do not apply. */
export interface RunFacts {
  /** Where all islands run. Undefined if any island may join, also a rented one. */
  readonly place?: 'local' | 'simulation' | undefined;
  /** The parameter groups that are trained, as in `inner.weightDecay`. */
  readonly trainedRoles?: ReadonlySet<string> | undefined;
  /** Mean tokens or examples that count in one step of one island. */
  readonly targetsPerStep?: number | undefined;
}

type Run = Job & RunFacts & { readonly written: ReadonlyMap<string, unknown> };
type Rules = readonly NoEffectRule<Run>[];

/** @param source the run file as its author wrote it @param job the job that it resolved to */
export function ignoredKeyWarnings(source: string | YamlText, job: Job, facts: RunFacts = {}): readonly string[] {
  const written = writtenKeys(source);
  // An external loop's optimizer is named for the outer defaults, unlike the rest of its section.
  const given = [...written.keys()].filter((key) => key !== 'inner.optimizer');
  return noEffectWarnings(KEY_RULES, given, { ...job, ...facts, written }, keyLabelsOf(source));
}

const isAnalytics = (run: Run): boolean => runKindOf(run).name === 'analytics';
const isExternal = (run: Run): boolean => runKindOf(run).name === 'external';
const isRl = (run: Run): boolean => runKindOf(run).name === 'rl';

const BY_KIND: Rules = [
  {
    names: ['checkpoints', 'energy.plan', 'market', 'reportTo'],
    when: isAnalytics,
    why: 'in a federated query, which trains no model',
  },
  {
    names: ['seed'],
    // A stored query lists the default seed.
    when: (run) => isAnalytics(run) && run.seed !== 1,
    why: 'in a federated query, whose masks and noise must be unpredictable',
  },
  {
    names: ['inner', 'batch', 'context', 'tokenizer', 'sample', 'evaluation.tokens'],
    when: isExternal,
    why: 'with model.architecture external, where islands run their own training loops',
  },
  {
    names: ['seed'],
    when: (run) => isExternal(run) && run.outer.sampling === undefined,
    why: 'with model.architecture external, where each training loop sets its own seed',
  },
  {
    names: ['context', 'tokenizer', 'sample'],
    when: ({ data }) => ('table' in data && data.text === undefined) || 'images' in data,
    why: 'on a model for tables or images',
  },
  {
    names: ['tokenizer', 'sample'],
    when: ({ data }) => 'text' in data,
    why: "on a text classifier, which uses its base's tokenizer and generates nothing",
  },
  {
    names: ['data.columns'],
    when: ({ model, data }) =>
      model.classifier !== undefined &&
      !('table' in data && Object.keys(data.columns ?? {}).every((name) => columnFinder(data.target)(name) !== -1)),
    why: 'on a pretrained classifier, except for the type of its label',
  },
  {
    names: ['data.classes'],
    when: ({ data }) =>
      !('table' in data && data.target.some((name) => classOrderOf(data.classes, name) !== undefined)),
    why: 'because the run predicts none of its columns',
  },
  {
    names: ['data.numericEncoding'],
    when: ({ model }) => model.classifier !== undefined,
    why: 'on a pretrained classifier, which reads only data.text or data.image',
  },
  {
    names: [
      'model.config',
      'model.tensors',
      'model.classifier',
      'model.published.format',
      'model.published.bytesPerWeight',
    ],
    when: ({ model }) => model.base !== undefined,
    why: 'because the files of model.base define the model',
  },
  {
    names: ['model.architecture'],
    when: ({ model: { config }, written }) =>
      config !== undefined && config.model_type !== 'llama' && written.get('model.architecture') === 'llama',
    why: ({ model }) => `because model.base has the type ${model.config?.model_type}`,
  },
  ...(['dropout', 'labelSmoothing'] as const).map(
    (key): NoEffectRule<Run> => ({
      names: [`inner.${key}`],
      when: ({ dpo, inner }) => dpo !== undefined && inner[key] > 0,
      why: 'in DPO, which compares exact log-probabilities',
    }),
  ),
  {
    names: ['evaluation', 'data.validation', 'stop.loss', 'stop.patience', 'checkpoints.keepBest'],
    when: ({ data, place }) => 'paths' in data && data.private && place === undefined,
    why: 'on private text, because sites hold none of it out for validation',
  },
  {
    names: ['data.heldOut'],
    when: (run) => validationSources(run).length > 0 && !holdsOutOwn(run),
    why: 'because data.validation is set',
  },
  { names: ['evaluation'], when: (run) => !hasValidationData(run), why: 'because data.validationFraction is 0' },
  {
    names: ['market'],
    when: ({ data }) => data.private,
    why: 'because rented islands have no data of their own',
  },
  {
    names: ['publish'],
    when: ({ publish }) => (publish?.page ?? publish?.hub ?? publish?.toIslands) === undefined,
    why: 'without publish.page or publish.hub',
    or: 'write `publish: { page: {} }` for a public page',
  },
];

const IN_RL: Rules = [
  {
    names: ['data.packing', 'inner.microBatches'],
    when: isRl,
    why: 'in reinforcement learning, where learners arrange the completions of a batch themselves',
  },
  {
    names: ['evaluation.tokens'],
    when: isRl,
    why: 'in reinforcement learning, where rl.validationPrompts sets the size of a validation',
  },
  { names: ['data.heldOut'], when: ({ rl }) => rl?.heldOut !== undefined, why: 'because rl.validationFile is set' },
  {
    names: ['stop.divergence'],
    when: (run) => isRl(run) && run.stop.divergence === true,
    why: 'in reinforcement learning, which has no validation loss',
  },
  {
    names: ['model.quantization'],
    when: (run) => isRl(run) && run.model.quantization === 'int8',
    why: 'on the learners of a reinforcement learning run, which do not use int8',
    or: 'set it to nf4',
  },
  {
    names: ['inner.precision'],
    when: (run) => isRl(run) && run.inner.precision !== 'float32',
    why: 'on the learners of a reinforcement learning run, which check rollouts in float32',
  },
  {
    names: ['inner.eightBitProducts'],
    when: (run) => run.inner.eightBitProducts === true && (isRl(run) || run.dpo !== undefined || !run.model.lora),
    why: 'without LoRA, in DPO, or in reinforcement learning',
  },
];

/** A rule for keys that only some values of an `inner` setting use. */
function usedBy<Key extends 'optimizer' | 'schedule'>(
  key: Key,
  values: readonly Job['inner'][Key][],
  names: readonly string[],
): NoEffectRule<Run> {
  return {
    names,
    when: ({ inner }) => !values.includes(inner[key]),
    why: ({ inner }) => `because inner.${key} is ${inner[key]}`,
    or: `set inner.${key} to ${values.join(' or ')}`,
  };
}

const INNER: Rules = [
  usedBy('optimizer', ['muon'], ['inner.adamRate', 'inner.muonMomentum', 'inner.newtonSchulzSteps']),
  usedBy('optimizer', ['adamw', 'muon'], ['inner.betas', 'inner.epsilon']),
  usedBy('optimizer', ['sgd'], ['inner.sgdMomentum']),
  usedBy('schedule', ['inverse-time'], ['inner.holdSteps']),
  usedBy('schedule', ['wsd'], ['inner.decayShare']),
  usedBy('schedule', ['cosine', 'wsd'], ['inner.finalShare']),
  {
    names: ['inner.schedule', 'inner.decayShare', 'inner.finalShare'],
    when: ({ inner, stop }) => isEndless(stop.steps) && ['cosine', 'wsd'].includes(inner.schedule),
    why: ({ inner }) => `without a step limit: the ${inner.schedule} schedule never lowers the learning rate`,
    or: 'set stop.steps',
  },
  {
    names: ['inner.adamRate', 'inner.betas', 'inner.epsilon'],
    when: ({ inner, trainedRoles }) =>
      inner.optimizer === 'muon' && trainedRoles?.size === 1 && trainedRoles.has('matrix'),
    why: 'because only matrices are trained, and Muon updates all of them',
  },
  {
    names: ['inner.muonMomentum', 'inner.newtonSchulzSteps', 'inner.slowMomentum'],
    when: ({ trainedRoles }) => trainedRoles?.has('matrix') === false,
    why: 'because this model has no matrix that Muon updates',
  },
  ...['matrix', 'embedding', 'kernel', 'vector'].map(
    (role): NoEffectRule<Run> => ({
      names: [`inner.weightDecay.${role}`],
      when: ({ trainedRoles, written }) =>
        trainedRoles?.has(role) === false && written.get(`inner.weightDecay.${role}`) !== 0,
      why: 'because no parameter of that group is trained',
    }),
  ),
  {
    names: ['inner.clipNorm'],
    when: ({ inner }) => inner.differentialPrivacy !== undefined,
    why: 'because inner.differentialPrivacy.clip replaces it',
  },
];

const WEIGHT_KEYS = ['outer.weighting', 'outer.siteWeights', 'outer.stalenessDiscount'];
const byAveraging = ({ outer }: Run): string => `because outer.averaging is ${outer.averaging}`;

/** These rules name the built-in rules and optimizers that ignore a key, because a plug-in's may read any. */
const OUTER: Rules = [
  {
    names: ['outer.gainExponent'],
    when: (run) => !isPlainRounds(run.outer),
    why: 'because it applies only to plain synchronous rounds',
  },
  {
    names: ['outer.targetRounds'],
    when: ({ outer }) => outer.schedule !== 'measured' || !isPlainRounds(outer),
    why: 'without the measured schedule',
    or: 'lower outer.innerSteps',
  },
  {
    names: ['outer.maxInnerRateFactor'],
    when: (run) =>
      runKindOf(run).name === 'external' || ((run.place !== undefined || run.data.private) && !assignsWork(run)),
    why: 'because it needs assigned data ranges and the built-in training loop',
  },
  {
    names: ['outer.warmStart'],
    when: (run) => handsOver(run) && run.outer.warmStart === true && run.outer.maxTrafficGB !== undefined,
    why: 'because outer.maxTrafficGB turns off the backups from which a run with hand-over takes the state',
  },
  {
    names: ['outer.warmStart'],
    when: (run) => (run.place !== undefined || run.data.private) && run.outer.warmStart === true && !startsWarm(run),
    why: 'because it needs several islands with assigned data ranges, and no DP-SGD',
  },
  {
    names: ['outer.secureAggregation.maxWeightRatio'],
    when: ({ outer }) => !outer.weightByExamples,
    why: 'because sites are not weighted by their examples',
  },
  {
    names: ['outer.secondMomentum', 'outer.adaptivity'],
    when: ({ outer }) => ['nesterov', 'delayed-nesterov', 'momentum'].includes(outer.optimizer),
    why: ({ outer }) => `because outer.optimizer is ${outer.optimizer}`,
    or: 'set outer.optimizer to adam or yogi',
  },
  {
    names: ['outer.faultyShare'],
    when: ({ outer }) =>
      ['mean', 'radial-directional', 'onwards', 'heloco', 'median', 'geometric-median'].includes(outer.averaging),
    why: byAveraging,
    or: 'set outer.averaging to trimmed-mean, krum or multi-krum',
  },
  {
    names: ['outer.weighting', 'outer.stalenessDiscount'],
    when: ({ outer }) => outer.sampling?.by === 'weight' || outer.differentialPrivacy !== undefined,
    why: ({ outer }) =>
      `because outer.${outer.differentialPrivacy ? 'differentialPrivacy' : 'sampling.by weight'} weights all updates equally`,
  },
  {
    names: WEIGHT_KEYS,
    when: ({ outer }) =>
      ['median', 'trimmed-mean', 'krum', 'multi-krum'].includes(outer.averaging) && outer.sampling?.by !== 'weight',
    why: (run) => `${byAveraging(run)}, which weights all updates equally`,
  },
  {
    names: ['outer.normBound', 'outer.stalenessDiscount'],
    when: ({ outer, place }) => outer.secureAggregation !== undefined && place !== 'simulation',
    why: 'because outer.secureAggregation hides individual updates',
  },
  {
    names: ['outer.secureAggregation.range'],
    when: ({ outer }) => outer.differentialPrivacy !== undefined,
    why: 'because outer.differentialPrivacy.clip replaces it',
  },
  {
    names: ['outer.fragmentation'],
    when: ({ outer }) => outer.fragments === 1,
    why: 'with one fragment',
    or: 'raise outer.fragments',
  },
  {
    names: ['evaluation.maxTimeShare', 'checkpoints.maxTimeShare'],
    when: ({ outer }) => outer.schedule !== 'measured',
    why: 'because the schedule is not measured',
    or: 'set `outer.schedule: measured`',
  },
  {
    names: ['outer.innerStepsGrowth'],
    when: ({ outer }) => outer.innerStepsGrowth > 0 && maxInnerSteps(outer) === outer.innerSteps,
    why: ({ outer }) => `because outer.innerSteps ${outer.innerSteps} has already reached the limit of the growth`,
  },
  {
    names: ['outer.errorFeedback'],
    when: ({ outer }) => outer.upCodec === 'f32' && sendsWhole(outer),
    why: 'on uncompressed updates',
    or: 'set outer.upCodec',
  },
];

const trainersOf = ({ rl, islands, outer: { sampling } }: Run): number =>
  rl?.learners ?? (sampling === undefined ? islands : targetUpdates(sampling, islands));

/** The tokens or examples that the planned islands train until the step limit. */
function plannedTokens(run: Run): number {
  const maxPerStep = isExternal(run) ? run.model.tokensPerStep : run.batch * ('paths' in run.data ? run.context : 1);
  return run.stop.steps * trainersOf(run) * (run.targetsPerStep ?? maxPerStep ?? Number.POSITIVE_INFINITY);
}

const validationsOf = ({ stop, outer, evaluation }: Run): number =>
  Math.ceil(roundsIn(stop.steps, outer) / evaluation.everyMerges);

const STOP: Rules = [
  {
    names: ['stop.tokens'],
    when: (run) => !isEndless(run.stop.steps) && plannedTokens(run) < (run.stop.tokens ?? 0),
    why: (run) =>
      `because the run ends first, after ${count(run.stop.steps, 'step')} and about ${integer(plannedTokens(run))} ${unitOf(run)}`,
    or: 'raise stop.steps',
  },
  {
    names: ['stop.patience'],
    when: (run) => run.outer.pull === 'present' && validationsOf(run) < (run.stop.patience ?? 0),
    why: (run) => `because the run ends after ${count(validationsOf(run), 'validation')}`,
    or: 'lower it',
  },
];

const BY_PLACE: Rules = [
  {
    names: [
      'market',
      'tasks',
      'reportTo',
      'publish.page.goal',
      'publish.page.join',
      'publish.page.allowLocalData',
      'publish.page.anonymous',
      'publish.page.checkpoints',
      'publish.hub.repo',
      'publish.hub.everyMinutes',
      'publish.hub.public',
      'checkpoints',
      'energy',
      'sample.tokens',
      'sample.temperature',
      'stop.divergence',
      'outer.secureAggregation',
    ],
    when: ({ place }) => place === 'simulation',
    why: 'in a simulation',
    or: 'use `heliotrope train`',
  },
  {
    names: ['market'],
    when: ({ place }) => place === 'local',
    why: 'because no islands are rented',
    or: 'train on a market (--on market)',
  },
  {
    names: ['outer.adaptiveOverlap'],
    when: ({ outer }) => outer.schedule === 'fixed' && outer.adaptiveOverlap === true,
    why: 'with outer.schedule fixed, under which nothing follows speeds or links',
  },
  {
    names: ['outer.adaptiveOverlap'],
    when: ({ place, outer }) => place === 'local' && outer.adaptiveOverlap === true,
    why: "on islands that run on the host's machine",
  },
  {
    names: ['stop.totalSteps'],
    when: ({ written }) => written.get('stop.steps') === 'endless',
    why: 'because stop.steps is endless',
    or: 'remove stop.steps',
  },
  {
    names: ['outer.dataAssignment'],
    when: ({ outer, islands }) => outer.dataAssignment === 'shards' && outer.handOver === true && islands === 1,
    why: 'because a run that hands over has one data order',
    or: 'remove outer.handOver',
  },
  {
    names: ['outer.handOver'],
    when: ({ place, outer, islands }) => place !== undefined && outer.handOver === true && islands > 1,
    why: 'because the run has several islands',
    or: 'set islands to 1',
  },
  {
    names: [...WEIGHT_KEYS, 'outer.stepsBySpeed', 'outer.graceS', 'outer.targetRounds'],
    when: (run) => run.place !== undefined && (run.rl?.learners ?? run.islands) === 1,
    why: 'because only one island trains',
  },
  {
    names: ['outer.normBound', 'outer.faultyShare'],
    when: (run) => run.place !== undefined && (run.rl?.learners ?? run.islands) < 3,
    why: 'because fewer than three islands train',
  },
];

export const KEY_RULES: Rules = [...BY_KIND, ...IN_RL, ...INNER, ...OUTER, ...STOP, ...BY_PLACE];
