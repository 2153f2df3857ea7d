/** The features and island types that `conflicts.ts` relates to each other. */
import { acceptsStaleUpdates, isAsynchronous, isFragmented } from '../outer/round-properties.ts';
import { NON_ROBUST_RULES } from '../outer/up-codecs.ts';
import { codecParts } from '../protocol/codec-names.ts';
import { handsOver } from '../protocol/run-file/job.ts';
import { isMixture, sourceJobs } from '../protocol/run-file/mixture.ts';
import { requiredCapabilities } from '../protocol/run-file/requirements.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { runKindOf } from '../protocol/run-file/run-kind.ts';

/** A feature that a resolved run file turns on. */
export interface RunFeature {
  readonly name: string;
  /** The run-file key that turns the feature on, by its documented name. */
  readonly key: string;
  /** The values of the key that do so, in words. Undefined: any value. */
  readonly values?: string;
  /** @returns the key's value for messages, true if the key alone says enough, or false if the feature is off */
  readonly valueIn: (job: Job) => string | number | boolean;
}

/** A feature that depends on a command, an island or the data. The caller of a lookup says whether it is on. */
export interface Circumstance {
  readonly name: string;
  /** When the feature is on, as Markdown. */
  readonly when: string;
}

export type Feature = RunFeature | Circumstance;

const flag = (name: string, key: string, isOn: (job: Job) => boolean): RunFeature => ({ name, key, valueIn: isOn });

const amount = (name: string, key: string, of: (job: Job) => number): RunFeature => ({
  name,
  key,
  values: 'above 0',
  valueIn: (job) => of(job) > 0 && of(job),
});

const choice = (name: string, key: string, value: string, isOn: (job: Job) => boolean): RunFeature => ({
  name,
  key,
  values: value,
  valueIn: (job) => isOn(job) && value,
});

const compression = (name: string, key: 'upCodec' | 'downCodec'): RunFeature => ({
  name,
  key: `outer.${key}`,
  values: 'other than f32',
  valueIn: ({ outer }) => outer[key] !== 'f32' && outer[key],
});

const sparseCodec = (name: string, key: 'upCodec' | 'downCodec'): RunFeature => ({
  name,
  key: `outer.${key}`,
  values: 'top-k or low-rank',
  valueIn: ({ outer }) => codecParts(outer[key]).kind !== 'numbers' && outer[key],
});

export const RUN_FEATURES = {
  external: choice('external model', 'model.architecture', 'external', (job) => runKindOf(job).name === 'external'),
  // Not by the run's kind: a file that also has an external model is of that kind, and must be refused.
  rl: flag('reinforcement learning', 'rl', ({ rl }) => rl !== undefined),
  analytics: flag('federated analytics', 'analytics', (job) => runKindOf(job).name === 'analytics'),

  classifier: {
    name: 'table or image model',
    key: 'model.architecture',
    values: 'mlp or cnn',
    valueIn: ({ model: { architecture } }) => (architecture === 'mlp' || architecture === 'cnn') && architecture,
  },
  'pretrained-classifier': choice(
    'pretrained classifier',
    'model.base',
    'with labelled data',
    ({ model }) => model.classifier !== undefined,
  ),
  'fine-tuning': flag('fine-tuning', 'model.base', ({ model }) => model.base !== undefined),
  transformers: choice('transformers architecture', 'model.base', 'of a transformers architecture', (job) =>
    requiredCapabilities(job).includes('transformers'),
  ),
  nf4: choice('4-bit base', 'model.quantization', 'nf4', ({ model }) => model.quantization === 'nf4'),
  int8: choice('int8 base', 'model.quantization', 'int8', ({ model }) => model.quantization === 'int8'),
  dpo: flag('DPO', 'dpo', ({ dpo }) => dpo !== undefined),
  personal: flag('personal layers', 'model.personal', ({ model }) => model.personal !== undefined),

  'private-data': flag('private data', 'data.private', ({ data }) => data.private),
  packing: flag('packing', 'data.packing', ({ data }) => 'packing' in data && data.packing),
  mixture: flag('data mixture', 'data.sources', isMixture),
  'several-sources': choice('several data sources', 'data.paths', 'with several entries', ({ data }) =>
    sourceJobs({ data }).some((source) => 'paths' in source.data && source.data.paths.length > 1),
  ),

  'low-precision': {
    name: '16-bit precision',
    key: 'inner.precision',
    values: 'other than float32',
    valueIn: ({ inner }) => inner.precision !== 'float32' && inner.precision,
  },
  dropout: amount('dropout', 'inner.dropout', ({ inner }) => inner.dropout),
  'label-smoothing': amount('label smoothing', 'inner.labelSmoothing', ({ inner }) => inner.labelSmoothing),
  'slow-momentum': flag('slow momentum', 'inner.slowMomentum', ({ inner }) => inner.slowMomentum !== undefined),

  'secure-aggregation': flag(
    'secure aggregation',
    'outer.secureAggregation',
    ({ outer }) => outer.secureAggregation !== undefined,
  ),
  'site-dp': flag('site-level DP', 'outer.differentialPrivacy', ({ outer }) => outer.differentialPrivacy !== undefined),
  'dp-sgd': flag('DP-SGD', 'inner.differentialPrivacy', ({ inner }) => inner.differentialPrivacy !== undefined),
  'fixed-noise': flag(
    'fixed DP-SGD noise',
    'inner.differentialPrivacy.noiseMultiplier',
    ({ inner }) => inner.differentialPrivacy?.noise !== undefined,
  ),

  fragments: {
    name: 'fragments',
    key: 'outer.fragments',
    values: 'above 1',
    valueIn: ({ outer }) => isFragmented(outer) && outer.fragments,
  },
  asynchronous: choice('asynchronous merges', 'outer.pull', 'due', ({ outer }) => isAsynchronous(outer)),
  stale: {
    name: 'stale updates',
    key: 'outer.maxStaleness',
    values: 'above 0',
    valueIn: ({ outer }) => acceptsStaleUpdates(outer) && outer.maxStaleness,
  },
  quorum: {
    name: 'partial quorum',
    key: 'outer.quorum',
    values: 'other than all',
    valueIn: ({ outer }) => outer.quorum !== 'all' && outer.quorum,
  },
  'minimum-quorum': {
    name: 'quorum of several islands',
    key: 'outer.quorum',
    values: 'above 1',
    valueIn: ({ outer }) => outer.quorum !== 'all' && outer.quorum > 1 && outer.quorum,
  },
  'steps-by-speed': flag('steps by speed', 'outer.stepsBySpeed', ({ outer }) => outer.stepsBySpeed),
  sampling: flag('client sampling', 'outer.sampling', ({ outer }) => outer.sampling !== undefined),
  'weighted-sampling': choice(
    'sampling by weight',
    'outer.sampling.by',
    'weight',
    ({ outer }) => outer.sampling?.by === 'weight',
  ),
  overlap: amount('fixed overlap', 'outer.overlapSteps', ({ outer }) => outer.overlapSteps),
  'exact-overlap': flag('exact overlap', 'outer.exactOverlap', ({ outer }) => outer.exactOverlap),
  mixing: amount('local mixing', 'outer.mixingAlpha', ({ outer }) => outer.localShare),
  'carry-over': flag('carry-over', 'outer.carryOver', ({ outer }) => outer.carryOver),
  'one-step-delay': flag('one-step delay', 'outer.oneStepDelay', ({ outer }) => outer.oneStepDelay),
  'measured-schedule': flag('the measured schedule', 'outer.schedule', ({ outer }) => outer.schedule === 'measured'),
  'adaptive-overlap': flag('adaptive overlap', 'outer.adaptiveOverlap', ({ outer }) => outer.adaptiveOverlap === true),
  'adaptive-rates': flag(
    'adaptive outer learning rate',
    'outer.adaptiveRates',
    ({ outer }) => outer.adaptiveRates === true,
  ),
  'data-ranges': choice(
    'assigned data ranges',
    'outer.dataAssignment',
    'ranges',
    ({ outer }) => outer.dataAssignment === 'ranges',
  ),
  elastic: flag('elastic merging', 'outer.elastic', ({ outer }) => outer.elastic === true),
  'hand-over': flag('hand-over', 'outer.handOver', handsOver),

  butterfly: choice(
    'butterfly all-reduce',
    'outer.topology',
    'butterfly',
    ({ outer }) => outer.topology === 'butterfly',
  ),
  'robust-averaging': {
    name: 'robust averaging',
    key: 'outer.averaging',
    values: 'median, trimmed-mean, geometric-median, krum, multi-krum or a plug-in',
    valueIn: ({ outer }) => !NON_ROBUST_RULES.has(outer.averaging) && outer.averaging,
  },
  'directional-averaging': {
    name: 'directional averaging',
    key: 'outer.averaging',
    values: 'radial-directional, onwards or heloco',
    valueIn: ({ outer }) => outer.averaging !== 'mean' && NON_ROBUST_RULES.has(outer.averaging) && outer.averaging,
  },
  'example-weights': flag(
    'weights by examples',
    'outer.weightByExamples',
    ({ outer }) => outer.weightByExamples === true,
  ),
  'site-weights': {
    name: 'merge weights by site',
    key: 'outer.siteWeights',
    values: 'without sampling by weight',
    valueIn: ({ outer }) => outer.siteWeights !== undefined && outer.sampling?.by !== 'weight',
  },
  'rate-weights': choice(
    'weights by throughput',
    'outer.weighting',
    'tokens-times-rate',
    ({ outer }) => outer.weighting === 'tokens-times-rate',
  ),
  'upload-compression': compression('upload compression', 'upCodec'),
  'download-compression': compression('download compression', 'downCodec'),
  'sparse-upload': sparseCodec('sparse uploads', 'upCodec'),
  'sparse-download': sparseCodec('sparse downloads', 'downCodec'),
  scaffold: choice('SCAFFOLD', 'outer.strategy', 'scaffold', ({ outer }) => outer.strategy === 'scaffold'),
  fedprox: amount('FedProx', 'outer.proximal', ({ outer }) => outer.proximal),
  'shared-momentum': flag(
    'shared momentum',
    'outer.shareMomentumEvery',
    ({ outer }) => outer.shareMomentumEvery !== undefined,
  ),
  'tail-average': amount('weight averaging', 'outer.tailAverage', ({ outer }) => outer.tailAverage),

  'target-loss': flag('target loss', 'stop.loss', ({ stop }) => stop.loss !== undefined),
  'early-stopping': flag('early stopping', 'stop.patience', ({ stop }) => stop.patience !== undefined),
  'keep-best': flag('best checkpoint', 'checkpoints.keepBest', ({ checkpoints }) => checkpoints.keepBest === true),
  publishing: flag('publishing', 'publish', ({ publish }) => (publish?.page ?? publish?.hub) !== undefined),
  'energy-plan': flag('energy plan', 'energy.plan', ({ energy }) => energy.plan !== undefined),
  'island-limit': flag("energy plan's island limit", 'energy.plan', ({ energy }) => energy.plan !== undefined),
} as const satisfies Readonly<Record<string, RunFeature>>;

export const ISLAND_TYPES = {
  'embedded-engine': { name: 'full island, embedded engine', when: '`heliotrope join --engine embedded`' },
  'pytorch-engine': { name: 'full island, PyTorch engine', when: '`heliotrope join --engine pytorch`' },
  'browser-island': { name: 'browser island', when: 'The invitation link, opened in a browser' },
  'python-island': { name: 'Python island', when: '`heliotrope.join` in a training loop, or `heliotrope-island`' },
  relay: { name: 'relay', when: '`heliotrope relay`, and the islands that join through it' },
} as const satisfies Readonly<Record<string, Circumstance>>;

const CIRCUMSTANCES = {
  'hub-data': { name: 'Hub data set', when: '`data` names `hf://datasets/…`' },
  streaming: { name: 'streamed data', when: 'Automatic for a large Hub data set without `maxGB`' },
  market: { name: 'rented islands', when: '`train --on market`, `market order`, or the market in the dashboard' },
  verification: { name: 'verification', when: 'Automatic for rented islands' },
  'large-model': { name: 'large model', when: 'More than 150 million trained parameters' },
  'strategy-compression': {
    name: "the strategy's upload compression",
    when: 'An `outer.strategy` that compresses uploads, such as `sparseloco`',
  },
  'adaptive-compression': {
    name: 'adaptive compression',
    when: 'Automatic for an island with a slow uplink, and `outer.fastLinkCodec` for a fast one',
  },
  'slow-downlinks': { name: 'slow-downlink handling', when: 'Automatic for an island with a slow downlink' },
  'spike-recovery': { name: 'rollback after a loss spike', when: 'Automatic if the validation loss stays high' },
  'batch-splitting': { name: 'batch splitting', when: 'Automatic if a batch does not fit in memory' },
  'private-text': { name: 'private text', when: '`data.private` with text that each site gives to `join --data`' },
  'private-examples': {
    name: 'private tables, images or preference pairs',
    when: '`data.private` with a table or image model, or with DPO',
  },
  'regional-averaging': { name: 'regional averaging', when: '`heliotrope relay --merges` above 1' },
  'no-peer-port': { name: 'island without a peer port', when: '`join --no-listen` or `join --data`' },
  webgpu: { name: 'WebGPU', when: 'The embedded engine or a browser island on a GPU' },
  simulation: { name: 'simulation', when: '`heliotrope simulate` with a `train` entry' },
  'dry-run': { name: 'dry run', when: '`heliotrope train --dry-run`' },
  slices: {
    name: 'slicing',
    when: 'Automatic for a fragment larger than `outer.sliceElements`',
  },
  'running-statistics': { name: 'merged statistics', when: 'A model with batch normalization or `merged_buffers`' },
  'plug-in-optimizer': { name: 'plug-in outer optimizer', when: '`outer.optimizer` names one that is not built in' },
  'sliced-transfers': {
    name: 'transfer of slices',
    when: 'Automatic with slicing. An island without it exchanges whole fragments, which the host cuts and joins',
  },
  'merge-workers': { name: 'merge workers on other machines', when: '`heliotrope serve --merge-workers`' },
  failover: { name: 'failover', when: 'Several hosts that share one store' },
  uploads: { name: 'uploaded data', when: 'Files that are uploaded in the dashboard' },
} as const satisfies Readonly<Record<string, Circumstance>>;

export type RunFeatureId = keyof typeof RUN_FEATURES;
export type IslandType = keyof typeof ISLAND_TYPES;
export type CircumstanceId = IslandType | keyof typeof CIRCUMSTANCES;
export type FeatureId = RunFeatureId | CircumstanceId;

export const FEATURES: Readonly<Record<FeatureId, Feature>> = { ...RUN_FEATURES, ...CIRCUMSTANCES, ...ISLAND_TYPES };

/** Features that are never on without others, whose conflicts they therefore share. */
export const IMPLIED: Readonly<Partial<Record<FeatureId, readonly FeatureId[]>>> = {
  external: ['private-data'],
  analytics: ['private-data', 'secure-aggregation'],
  'pretrained-classifier': ['fine-tuning'],
  transformers: ['fine-tuning'],
  nf4: ['fine-tuning'],
  int8: ['fine-tuning'],
  dpo: ['fine-tuning'],
  personal: ['classifier', 'private-data'],
  'site-dp': ['secure-aggregation'],
  'fixed-noise': ['dp-sgd'],
  'minimum-quorum': ['quorum'],
  'weighted-sampling': ['sampling'],
  'one-step-delay': ['stale'],
  'sparse-upload': ['upload-compression'],
  'sparse-download': ['download-compression'],
  'island-limit': ['energy-plan'],
  'private-text': ['private-data'],
  'private-examples': ['private-data'],
  streaming: ['hub-data'],
  'regional-averaging': ['relay'],
};

// The groups below are the features behind the properties of `outer/round-properties.ts`.

/** `keepsUnmergedProgress`: an island's steps between its upload and the result count toward its next update. */
export const UNMERGED_PROGRESS = ['carry-over', 'exact-overlap', 'one-step-delay'] as const;
/** `overlapsMerges`: islands train during a merge. Local mixing is valid only together with one of the others. */
const OVERLAPPING = ['overlap', ...UNMERGED_PROGRESS, 'mixing'] as const;
/** Not `isSynchronous`: islands do not upload the whole model together and then wait for the result. */
export const NOT_SYNCHRONOUS = ['fragments', 'asynchronous', ...OVERLAPPING] as const;
/** Islands may start a round from different parameters. */
export const NO_COMMON_START = [...NOT_SYNCHRONOUS, 'stale'] as const;

export const NOT_THE_MEAN = ['robust-averaging', 'directional-averaging'] as const;
export const NEEDS_PYTORCH = ['transformers', 'nf4', 'dpo', 'pretrained-classifier'] as const;
