/** Builds run files from sets of features, and says what the table expects of a set. */

import { isMapping } from '../../../src/coordinator/config/defaults/table-defaults.ts';
import { CONFLICTS, type Conflict } from '../../../src/exchange/combinations/conflicts.ts';
import {
  type FeatureId,
  IMPLIED,
  RUN_FEATURES,
  type RunFeatureId,
} from '../../../src/exchange/combinations/features.ts';

type Mapping = Readonly<Record<string, unknown>>;

/** A federated query accepts no training keys, so it forms no pairs. */
export type ExampleId = Exclude<RunFeatureId, 'analytics'>;

const PLAN = { energy: { plan: { deadline: '2999-01-01T00:00:00Z' } }, stop: { tokens: 1e6 } };
/** The first island of a simulated and of a hosted run. */
const SITE_WEIGHTS = { 'home-1': 2, 'site-1': 2 };
const CLASSIFIER = {
  ...{ input: 'text', labels: ['a', 'b'], className: 'BertForSequenceClassification', outputLayer: 'classifier' },
  ...{ tensors: { head: { 'classifier.weight': [2, 8] } }, storedNames: {}, flop: 1, activations: 1 },
};
const MUON = { optimizer: 'muon' };

/** The keys that turn each feature on, as the manual describes them. The features that it implies are added. */
const EXAMPLES: Readonly<Record<ExampleId, Mapping>> = {
  external: { model: { architecture: 'external', tokensPerStep: 64 } },
  rl: { rl: { reward: { kind: 'regex', pattern: '[a-z]' }, groupSize: 4, maxTokens: 4, validationPrompts: 2 } },
  classifier: { model: { architecture: 'mlp', hidden: [8, 8] }, data: { table: 'table.csv', target: 'label' } },
  'fine-tuning': { model: { base: './runs/base', lora: { rank: 2 } } },
  'pretrained-classifier': {
    model: { architecture: 'base', config: { model_type: 'bert' }, classifier: CLASSIFIER },
    data: { table: 'reviews.csv', text: 'text', target: 'label' },
  },
  transformers: { model: { architecture: 'base', config: { model_type: 'olmo' }, tensors: { weight: [8, 8] } } },
  nf4: { model: { quantization: 'nf4' } },
  int8: { model: { quantization: 'int8' } },
  dpo: { dpo: {} },
  personal: { model: { personal: 'head' } },
  'private-data': { data: { private: true } },
  packing: { data: { packing: true } },
  'several-sources': {},
  mixture: {},
  'low-precision': { inner: { precision: 'float16' } },
  dropout: { inner: { dropout: 0.1 } },
  'label-smoothing': { inner: { labelSmoothing: 0.1 } },
  'slow-momentum': { inner: { ...MUON, slowMomentum: {} } },
  'secure-aggregation': { outer: { secureAggregation: {} } },
  'site-dp': { outer: { differentialPrivacy: { epsilon: 1_000, clip: 0.1 } } },
  'dp-sgd': { inner: { differentialPrivacy: { epsilon: 100 } } },
  'fixed-noise': { inner: { differentialPrivacy: { noiseMultiplier: 0.5 } } },
  fragments: { outer: { fragments: 2 } },
  asynchronous: { outer: { pull: 'due' } },
  stale: { outer: { maxStaleness: 2 } },
  quorum: { outer: { quorum: 1 } },
  'minimum-quorum': { outer: { quorum: 2 } },
  'steps-by-speed': { outer: { stepsBySpeed: true } },
  sampling: { islands: 4, outer: { sampling: { sites: 3 } } },
  'weighted-sampling': { outer: { sampling: { by: 'weight' }, siteWeights: SITE_WEIGHTS } },
  overlap: { outer: { overlapSteps: 1 } },
  'exact-overlap': { outer: { exactOverlap: true } },
  mixing: { outer: { mixingAlpha: 0.5 } },
  'carry-over': { outer: { carryOver: true } },
  'one-step-delay': { outer: { oneStepDelay: true } },
  'measured-schedule': { outer: { schedule: 'measured' } },
  'adaptive-overlap': { outer: { adaptiveOverlap: true } },
  elastic: { outer: { elastic: true } },
  'adaptive-rates': { outer: { adaptiveRates: true } },
  butterfly: { outer: { topology: 'butterfly' } },
  'robust-averaging': { outer: { averaging: 'median' } },
  'directional-averaging': { outer: { averaging: 'radial-directional' } },
  'example-weights': { outer: { weightByExamples: true } },
  'site-weights': { outer: { siteWeights: SITE_WEIGHTS } },
  'rate-weights': { outer: { weighting: 'tokens-times-rate' } },
  'upload-compression': { outer: { upCodec: 'int4' } },
  'download-compression': { outer: { downCodec: 'int4' } },
  'sparse-upload': { outer: { upCodec: 'top-1/4+int4' } },
  'sparse-download': { outer: { downCodec: 'low-rank-2+int4' } },
  scaffold: { outer: { strategy: 'scaffold' } },
  fedprox: { outer: { proximal: 0.01 } },
  'shared-momentum': { inner: MUON, outer: { shareMomentumEvery: 1 } },
  'tail-average': { outer: { tailAverage: 2 } },
  'target-loss': { stop: { loss: 0.001 } },
  'early-stopping': { stop: { patience: 3 } },
  'keep-best': { checkpoints: { keepBest: true } },
  publishing: { publish: { page: {} } },
  'energy-plan': PLAN,
  'island-limit': PLAN,
  'data-ranges': { outer: { dataAssignment: 'ranges' } },
  'hand-over': { islands: 1, outer: { handOver: true } },
};

export const EXAMPLE_IDS = Object.keys(EXAMPLES) as ExampleId[];
export const isExample = (id: FeatureId): id is ExampleId => Object.hasOwn(EXAMPLES, id);

/** Local mixing is valid only with an overlap of either kind. */
const COMPANIONS: typeof IMPLIED = { ...IMPLIED, mixing: ['overlap'], 'energy-plan': [] };

/** The features with all that they need, each after its needs. An energy plan always has the island limit. */
export function withNeeds<Id extends FeatureId>(ids: readonly Id[]): readonly Id[] {
  const expand = (id: FeatureId): readonly FeatureId[] => [...(COMPANIONS[id] ?? []).flatMap(expand), id];
  const all = ids.flatMap(expand);
  return [...new Set(all.includes('energy-plan') ? [...all, 'island-limit'] : all)] as Id[];
}

export const merged = (base: Mapping, more: Mapping): Mapping => ({
  ...base,
  ...Object.fromEntries(
    Object.entries(more).map(([key, value]) => {
      const before = base[key];
      return [key, isMapping(before) && isMapping(value) ? merged(before, value) : value];
    }),
  ),
});

/** `paths` or `sources` of a text run with these features. */
export function textData(ids: readonly FeatureId[], pathOf: (source: string) => string): Mapping {
  const paths = ['a', 'b'].slice(0, ids.includes('several-sources') ? 2 : 1).map(pathOf);
  if (!ids.includes('mixture')) return { paths };
  const sources = [
    { name: 'first', paths, weight: 3 },
    { name: 'second', paths: pathOf('b'), weight: 1 },
  ];
  return { sources, phases: [{ startTokens: 100, weights: { first: 1, second: 1 } }] };
}

/** A tiny run with these features and no others. A fine-tune starts from `runs/base`. */
export function runFileWith(features: readonly ExampleId[]): Mapping {
  const ids = withNeeds(features);
  const has = (...some: readonly ExampleId[]): boolean => some.some((id) => ids.includes(id));
  const isText =
    has('packing', 'several-sources', 'mixture') || !has('classifier', 'pretrained-classifier', 'external');
  const isNewLanguageModel = !has('classifier', 'external', 'fine-tuning');
  const plain = {
    ...(isText && {
      data: { ...textData(ids, (source) => `${source}.jsonl`), packing: false },
      sequenceLength: 16,
      sample: { tokens: 1 },
    }),
    ...(isNewLanguageModel && { model: { layers: 2, hiddenSize: 8, heads: 1 }, tokenizer: { vocabularySize: 257 } }),
    // Tables have dropout by default.
    ...(has('classifier') && { inner: { dropout: 0 } }),
    islands: 3,
    batchSize: 8,
    // Federations weight sites by their examples, and mask their updates, by default.
    outer: {
      strategy: 'fedavg',
      innerSteps: 2,
      weightByExamples: false,
      ...(has('private-data') && { secureAggregation: false }),
    },
    stop: { steps: 6 },
    evaluation: { everyMerges: 1, tokens: 128 },
  };
  // A quorum counts only the learners.
  const learners = has('rl') && has('minimum-quorum') ? { rl: { learners: 2 } } : {};
  return [...ids.map((id) => EXAMPLES[id]), learners].reduce(merged, plain);
}

/** The rows of the table among these features and their needs. Unlike a lookup, this reads no run file. */
export function rowsAmong(features: readonly FeatureId[]): readonly Conflict[] {
  const ids = withNeeds(features);
  return CONFLICTS.filter(
    ({ feature, others, exceptFor }) =>
      ids.includes(feature) && others.some((id) => ids.includes(id)) && !ids.includes(exceptFor!),
  );
}

export const isAccepted = (features: readonly FeatureId[]): boolean =>
  rowsAmong(features).every(({ outcome }) => outcome !== 'refused');

export const pairsOf = <T>(items: readonly T[]): readonly (readonly [T, T])[] =>
  items.flatMap((first, index) => items.slice(index + 1).map((second) => [first, second] as const));

/** Matches a row's reason, with a setting of one of the row's features for each placeholder. */
export function reasonPattern({ reason, others }: Conflict): RegExp {
  const literal = (text: string): string => text.replace(/[.*+?^$()|[\]\\]/g, '\\$&');
  const keys = others.flatMap((id) =>
    Object.hasOwn(RUN_FEATURES, id) ? literal(RUN_FEATURES[id as RunFeatureId].key) : [],
  );
  return new RegExp(literal(reason).replace(/\{[a-z ]+\}/g, `(${keys.join('|')}).*`), 'i');
}
