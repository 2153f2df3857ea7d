/**
 * The table of features and island types that do not combine. Every pair that is not listed works together.
 * Validation, notices, docs/reference/feature-combinations.md and test/exchange/combinations derive from it. To lift a
 * restriction, delete its row: the pairwise test then trains the pair.
 */
import {
  type FeatureId,
  NEEDS_PYTORCH,
  NO_COMMON_START,
  NOT_SYNCHRONOUS,
  NOT_THE_MEAN,
  UNMERGED_PROGRESS,
} from './features.ts';

/** refused: an error. off: `feature` is turned off, with a notice. fallback: `feature` is replaced, with a notice. */
export type Outcome = 'refused' | 'off' | 'fallback';

export interface Conflict {
  readonly feature: FeatureId;
  /** `feature` conflicts with each of these, for the same reason. */
  readonly others: readonly FeatureId[];
  readonly outcome: Outcome;
  /**
   * A clause without a full stop. Placeholders stand for the setting of the other feature: `{setting}` reads
   * "outer.fragments 4", `{setting is}` "outer.fragments is 4", `{key}` "outer.fragments", and `{value}` "4".
   */
  readonly reason: string;
  /** One or more sentences, with the same placeholders. */
  readonly remedy: string;
  /** The file that detects and reports the conflict without reading this table, from the repository's root. */
  readonly reportedIn?: string;
  /** The value of the other feature's key with which the two work together. */
  readonly exceptWith?: string;
  /** A third feature with which the two work together. */
  readonly exceptFor?: FeatureId;
}

type Details = Pick<Conflict, 'reportedIn' | 'exceptWith' | 'exceptFor'>;
type Row = Omit<Conflict, 'feature'>;

const row =
  (outcome: Outcome) =>
  (others: FeatureId | readonly FeatureId[], reason: string, remedy: string, details?: Details): Row => ({
    others: [others].flat(),
    outcome,
    reason,
    remedy,
    ...details,
  });
const [refuses, offWith, fallsBackWith] = [row('refused'), row('off'), row('fallback')];

const CHOOSE_ONE = 'Choose one of them.';
const REMOVE = 'Remove {key}.';
const REMOVE_OR_STRATEGY = 'Remove {key}, or the outer.strategy that sets it.';
const USE_ROUNDS = 'Choose a strategy with rounds, such as fedavg or diloco.';
const USE_FULL_ISLAND = 'Join with `heliotrope join`.';
const JOIN_DIRECTLY = 'Let the islands join the run directly.';
const USE_PATHS = 'List the files in data.paths instead.';
const NONE = '';

const IN_SCHEMA = { reportedIn: 'src/exchange/protocol/run-file/run-file.ts' };
const IN_MODEL_SCHEMA = { reportedIn: 'src/exchange/protocol/run-file/model.ts' };
const IN_IGNORED_KEYS = { reportedIn: 'src/coordinator/config/ignored-keys.ts' };
const IN_SIMULATION = { reportedIn: 'src/api/launch/simulated/open-learning.ts' };
const IN_EMBEDDED_ENGINE = { reportedIn: 'src/island/trainer/embedded-engine.ts' };
const IN_PYTORCH_ENGINE = { reportedIn: 'src/island/node/trainer/pytorch-engine.ts' };

const IN_PYTHON_LOOP = { reportedIn: 'src/island/node/loop/python-loop.ts' };
const IN_LOAD_STATE = { reportedIn: 'src/coordinator/run/lifecycle/load-state.ts' };
const IN_SLICED_EXCHANGE = { reportedIn: 'src/coordinator/server/sliced-exchange.ts' };
const IN_HAND_OVER = { reportedIn: 'src/coordinator/features/hand-over/server.ts' };
const USE_SHARDS = 'Remove outer.dataAssignment.';
const REMOVE_HAND_OVER = 'Remove outer.handOver.';

const notInRl = (others: FeatureId | readonly FeatureId[], why: string, remedy = REMOVE): Row =>
  refuses(others, `{setting} does not work with reinforcement learning: ${why}`, remedy);

const OWN_LOOPS = 'with model.architecture external the islands run their own training loops';
const SCAFFOLD_REMEDY = 'Remove {key}, or choose another strategy.';

const NOT_IN_PLAIN_ROUNDS = offWith(
  [...NOT_SYNCHRONOUS, 'sampling', 'secure-aggregation', 'shared-momentum'],
  'it applies only to plain synchronous rounds, which {setting} rules out',
  NONE,
);

const NOT_VALIDATED = offWith(
  'private-text',
  'sites hold out none of their text, so there is no validation loss',
  NONE,
  {
    reportedIn: 'src/coordinator/core/validation/evaluation.ts',
  },
);

const UNWEIGHTED_RULES = offWith(
  'robust-averaging',
  'the median, the trimmed mean and Krum weight all updates equally',
  'Use geometric-median, which applies weights.',
  { ...IN_IGNORED_KEYS, exceptWith: 'geometric-median' },
);

const NOT_FOR_EXAMPLES = [
  refuses(['packing', 'several-sources', 'mixture'], '{key} applies only to a language model', REMOVE, IN_SCHEMA),
  refuses('hub-data', 'Hub data sets are read as text or conversations', 'Download the files, and name those.', {
    reportedIn: 'src/data/hub/dataset.ts',
  }),
];

/** The run-file features behind `canSlice` in `outer/slices.ts`. */
const WHOLE_FRAGMENTS = [
  'sparse-upload',
  'sparse-download',
  ...NOT_THE_MEAN,
  'secure-aggregation',
  'butterfly',
] as const;

/** The first matching row is reported, so a row precedes those of the features that it implies. */
const TABLE: Readonly<Partial<Record<FeatureId, readonly Row[]>>> = {
  rl: [
    refuses(
      ['external', 'classifier', 'pretrained-classifier'],
      'reinforcement learning needs a built-in language model and a file of prompts',
      'Write `model: { base: MODEL, lora: { rank: 8 } }` and `data: prompts.jsonl`.',
    ),
    refuses(
      'hub-data',
      'the prompts of a reinforcement learning run cannot come from hf://datasets',
      "Download the data set's Parquet or JSON Lines file, and name that in data.",
    ),
    notInRl(
      ['private-data', 'secure-aggregation', 'site-dp', 'dp-sgd'],
      'the host reads every prompt and completion to score it',
    ),
    notInRl('butterfly', 'rollout islands take no part in an all-reduce'),
    notInRl(
      [...NOT_SYNCHRONOUS, 'shared-momentum', 'sampling'],
      'all islands must hold the same whole policy version',
      REMOVE_OR_STRATEGY,
    ),
    notInRl(
      'stale',
      'all islands must hold the same whole policy version (for rollouts, see rl.maxStaleness)',
      REMOVE_OR_STRATEGY,
    ),
    notInRl('tail-average', 'the averaged model would not be validated'),
    notInRl('scaffold', 'learners do not have data of their own'),
    notInRl('fedprox', 'GRPO has its own penalty, rl.klWeight', REMOVE_OR_STRATEGY),
    notInRl(['dropout', 'label-smoothing'], 'learners must reproduce the log-probabilities of rollout islands'),
    notInRl(['target-loss', 'early-stopping'], 'the run validates by reward, not by loss'),
    notInRl('energy-plan', "the plan does not model two roles (each owner's policy still applies)"),
    refuses('dpo', 'a run has one training objective', CHOOSE_ONE, IN_SCHEMA),
    refuses('keep-best', '{key} needs a validation loss, which reinforcement learning lacks', REMOVE, IN_SCHEMA),
    refuses(
      ['browser-island', 'python-island'],
      'only a full island can be a learner or a rollout island',
      USE_FULL_ISLAND,
      { reportedIn: 'src/coordinator/features/rl/server.ts' },
    ),
  ],

  external: [
    refuses(
      'butterfly',
      "each training loop loads its own data, but with {setting} islands would see each other's updates",
      REMOVE,
    ),
    refuses(
      'dp-sgd',
      `{key} clips the gradient of each example, but ${OWN_LOOPS}`,
      "Remove it and use Opacus in your loop, or train one of Heliotrope's built-in models.",
    ),
    refuses('scaffold', `{setting} corrects each inner step, but ${OWN_LOOPS}`, 'Choose outer.strategy fedavg.'),
    refuses(['slow-momentum', 'shared-momentum'], `{key} configures the inner optimizer, but ${OWN_LOOPS}`, REMOVE),
    refuses(['classifier', 'fine-tuning'], "the islands' code defines an external model", CHOOSE_ONE, IN_MODEL_SCHEMA),
    refuses(
      ['packing', 'several-sources', 'mixture', 'hub-data'],
      'each training loop loads its own data',
      'Remove data.',
      IN_SCHEMA,
    ),
    refuses(
      ['embedded-engine', 'pytorch-engine', 'browser-island'],
      "only the islands' own PyTorch code defines an external model",
      'Join from a PyTorch training loop.',
      { reportedIn: 'src/exchange/protocol/run-file/external.ts' },
    ),
  ],

  classifier: [
    refuses('fine-tuning', 'an mlp or cnn starts from random weights', CHOOSE_ONE, IN_MODEL_SCHEMA),
    ...NOT_FOR_EXAMPLES,
  ],
  'pretrained-classifier': [
    refuses('dpo', 'DPO compares the answers of a model that generates text, and a classifier generates none', REMOVE),
    refuses('personal', 'only an mlp or cnn can keep its last layer on each island', REMOVE, IN_MODEL_SCHEMA),
    refuses(
      'transformers',
      'a base either generates text or gets a head; every classifier is built by transformers',
      NONE,
      { reportedIn: 'src/coordinator/config/classifier-job.ts' },
    ),
    ...NOT_FOR_EXAMPLES,
  ],

  dpo: [
    refuses('packing', 'DPO compares whole answers', REMOVE, { reportedIn: 'src/data/preparation/prepare-text.ts' }),
  ],

  'one-step-delay': [
    refuses(
      'mixing',
      '{setting} applies when a merge arrives, but with outer.oneStepDelay merges are not applied on arrival',
      'Set {key} to 0, or outer.oneStepDelay to false.',
    ),
    refuses(
      'carry-over',
      '{key} applies when a merge arrives, but with outer.oneStepDelay merges are not applied on arrival',
      CHOOSE_ONE,
    ),
    refuses(
      'exact-overlap',
      '{key} applies a merge at a fixed step, but outer.oneStepDelay applies it with the next update',
      CHOOSE_ONE,
    ),
    refuses(
      'asynchronous',
      'outer.oneStepDelay needs synchronous rounds, but {setting} merges islands one at a time',
      CHOOSE_ONE,
    ),
  ],
  'carry-over': [
    refuses(
      'mixing',
      'outer.carryOver keeps everything that an island trained during a merge, but {setting} keeps only a share',
      'Set {key} to 0, or outer.carryOver to false.',
    ),
  ],
  'exact-overlap': [
    refuses(
      'asynchronous',
      'outer.exactOverlap is a schedule for synchronous islands, but {setting} merges islands one at a time',
      CHOOSE_ONE,
    ),
  ],

  butterfly: [
    refuses(
      NOT_THE_MEAN,
      '{setting} compares whole updates, but with outer.topology butterfly each update is split among the islands',
      'Remove {key}, or remove outer.topology so that the coordinator aggregates.',
    ),
    refuses(
      'sparse-upload',
      '{setting} does not send every element, but outer.topology butterfly sums dense slices of the updates',
      'Set {key} to a dense codec such as int4 (an outer.strategy may choose a sparse one), or remove outer.topology.',
    ),
    refuses(
      'secure-aggregation',
      '{key} hides individual updates, but with outer.topology butterfly islands send them to each other',
      CHOOSE_ONE,
    ),
    refuses(
      'private-data',
      "with {key} each island trains on its own data, but with outer.topology butterfly islands would see each other's updates",
      'Remove outer.topology so that only the coordinator sees updates. Add outer.secureAggregation to hide them from it too.',
    ),
    fallsBackWith('verification', 'verified islands upload to the host, which recomputes their updates', NONE),
    fallsBackWith('relay', 'islands behind a relay upload to the relay', JOIN_DIRECTLY),
    fallsBackWith('browser-island', 'browser islands cannot open a port, so they upload to the host', USE_FULL_ISLAND),
    fallsBackWith(
      'no-peer-port',
      'islands that open no port, or that train on their own files, upload to the host',
      'Join without --no-listen and --data.',
    ),
  ],

  sampling: [
    refuses(
      [...NO_COMMON_START, 'quorum'],
      'outer.sampling needs synchronous rounds of the whole model, which {setting} rules out',
      REMOVE_OR_STRATEGY,
    ),
  ],

  'secure-aggregation': [
    refuses(
      NOT_THE_MEAN,
      '{setting} compares individual updates, but outer.secureAggregation hides them',
      'Remove {key}: secure aggregation supports only a weighted mean.',
    ),
    refuses(
      'upload-compression',
      "{setting} scales each island's values differently, but outer.secureAggregation sums them without decoding",
      'Remove {key}. Any outer.downCodec is allowed.',
    ),
    refuses(
      'asynchronous',
      '{setting} merges islands one at a time, but outer.secureAggregation must hide individual updates',
      USE_ROUNDS,
    ),
    refuses(
      ['fragments', 'stale'],
      'outer.secureAggregation needs all islands to train from the same model, but with {setting} they do not: a host could single one out',
      REMOVE_OR_STRATEGY,
    ),
    refuses(
      'fixed-noise',
      "with {key} a site may spend its ε before the run ends. It then stops training and no longer hides the other sites' updates in the secure sum",
      'Remove {key}, so that each site calibrates the noise to last for the whole run.',
    ),
    refuses(
      'relay',
      'secure aggregation does not work through a relay: masks cancel only in the sum of all updates',
      'Let the islands join the run directly, or host it without secure aggregation.',
    ),
    offWith('simulation', 'masks do not change the sum', 'Use `heliotrope train`.', IN_IGNORED_KEYS),
  ],

  'dp-sgd': [
    refuses(
      'packing',
      'inner.differentialPrivacy protects examples, but {key} concatenates documents, so a row is not one example',
      'Set {key} to false. Each document is then one example, truncated to the sequence length.',
    ),
    refuses(
      'low-precision',
      'inner.differentialPrivacy needs accurate gradient norms, and {setting} is too coarse for that',
      REMOVE,
    ),
    refuses(
      NEEDS_PYTORCH.filter((feature) => feature !== 'pretrained-classifier'),
      'inner.differentialPrivacy (DP-SGD) needs the embedded engine, but {setting} needs the PyTorch engine',
      'Remove one of the two. outer.differentialPrivacy, which protects whole islands, works with either engine.',
    ),
    refuses(
      'pytorch-engine',
      'the PyTorch engine clips the gradient of each example only for a pretrained classifier',
      'Use --engine embedded, or let the island choose.',
      { ...IN_PYTORCH_ENGINE, exceptFor: 'pretrained-classifier' },
    ),
  ],

  scaffold: [
    refuses(
      NOT_THE_MEAN,
      'outer.strategy scaffold needs the plain mean of the updates, but {setting is}',
      SCAFFOLD_REMEDY,
    ),
    refuses(
      ['upload-compression', 'download-compression'],
      'outer.strategy scaffold would mistake the rounding error of {setting} for part of the gradient',
      'Remove outer.upCodec and outer.downCodec.',
    ),
    refuses(
      [...NO_COMMON_START, 'steps-by-speed'],
      'outer.strategy scaffold needs all islands to take the same number of steps from the same whole model, but {setting is}',
      SCAFFOLD_REMEDY,
    ),
    refuses(
      'fedprox',
      'outer.strategy scaffold already corrects drift, and would mistake the term of {setting} for part of the gradient',
      SCAFFOLD_REMEDY,
    ),
    refuses(
      ['slow-momentum', 'shared-momentum'],
      "outer.strategy scaffold needs plain SGD steps, but {key} configures Muon's momentum",
      SCAFFOLD_REMEDY,
    ),
  ],

  personal: [
    refuses(
      'fedprox',
      '{setting} pulls toward the global model, but with model.personal there is no global last layer',
      CHOOSE_ONE,
    ),
    refuses(
      'keep-best',
      '{key} cannot restore the layers that model.personal leaves on the islands',
      REMOVE,
      IN_SCHEMA,
    ),
  ],

  'example-weights': [
    refuses(
      ['site-dp', 'dp-sgd'],
      "outer.weightByExamples sends the host each site's number of examples, which {setting} does not cover",
      'Remove outer.weightByExamples.',
    ),
    refuses(
      'robust-averaging',
      'outer.weightByExamples trusts the number of examples that a site reports, but {setting} is meant for sites that may lie',
      'Remove outer.weightByExamples.',
    ),
    refuses(
      ['site-weights', 'weighted-sampling'],
      'outer.weightByExamples and outer.siteWeights both set the weights of the sites',
      CHOOSE_ONE,
    ),
    refuses(
      'rate-weights',
      'outer.weightByExamples and {setting} both set the weights of the sites',
      REMOVE_OR_STRATEGY,
    ),
  ],
  'site-weights': [
    refuses(
      'site-dp',
      'with {key} all islands have equal weight, so outer.siteWeights would have no effect',
      'Remove outer.siteWeights, or sample islands by them: outer.sampling.by weight.',
    ),
    offWith(
      'weighted-sampling',
      'outer.siteWeights then sets how often each site is sampled, and sampled sites count equally',
      NONE,
      { reportedIn: 'src/coordinator/report/weighting-text.ts' },
    ),
    UNWEIGHTED_RULES,
  ],
  'rate-weights': [
    offWith(['site-dp', 'weighted-sampling'], 'with {setting}, all updates have equal weight', NONE, IN_IGNORED_KEYS),
    UNWEIGHTED_RULES,
  ],

  'shared-momentum': [
    refuses(
      'secure-aggregation',
      'outer.shareMomentumEvery needs a second sum, but {key} reveals only one per round',
      CHOOSE_ONE,
    ),
    refuses(
      'personal',
      'outer.shareMomentumEvery sends gradients of all matrices, but {key} keeps one layer private',
      CHOOSE_ONE,
    ),
    refuses(
      'sampling',
      'outer.shareMomentumEvery needs every island to train every round, but {key} selects only some',
      CHOOSE_ONE,
    ),
    refuses(
      'asynchronous',
      'outer.shareMomentumEvery averages over islands, but {setting} merges them one at a time',
      CHOOSE_ONE,
    ),
    refuses(
      'stale',
      'outer.shareMomentumEvery needs differences from a common average, but {setting is}',
      'Remove outer.shareMomentumEvery, or both {key} and any outer.oneStepDelay.',
    ),
    refuses(
      ['sparse-upload', 'sparse-download'],
      'outer.shareMomentumEvery needs the whole momentum at once, but {setting} holds most of it back',
      CHOOSE_ONE,
    ),
    refuses('python-island', 'Python islands do not exchange optimizer state', USE_FULL_ISLAND, IN_PYTHON_LOOP),
  ],

  'low-precision': [
    offWith('rl', 'learners check rollouts in float32', NONE, IN_IGNORED_KEYS),
    offWith('external', 'each training loop sets its own precision', NONE, IN_IGNORED_KEYS),
    fallsBackWith(
      ['embedded-engine', 'browser-island'],
      'the embedded engine trains in float32 if its device has no fast kernels for the precision',
      'Use the PyTorch engine.',
      IN_EMBEDDED_ENGINE,
    ),
  ],
  int8: [
    refuses('nf4', 'a base has one format', CHOOSE_ONE, IN_MODEL_SCHEMA),
    offWith('rl', 'learners check rollouts against the unrounded base', 'Use nf4.', IN_IGNORED_KEYS),
    offWith('webgpu', 'WebGPU has no integer matrix products', NONE, IN_EMBEDDED_ENGINE),
  ],
  dropout: [
    offWith('dpo', 'DPO compares exact log-probabilities', NONE, IN_IGNORED_KEYS),
    offWith('external', 'each training loop defines its own model', NONE, IN_IGNORED_KEYS),
  ],
  'label-smoothing': [
    offWith('dpo', 'DPO compares exact log-probabilities', NONE, IN_IGNORED_KEYS),
    offWith('external', 'each training loop defines its own loss', NONE, IN_IGNORED_KEYS),
  ],
  'robust-averaging': [refuses('directional-averaging', 'a run has one averaging rule', CHOOSE_ONE, IN_SCHEMA)],

  'private-data': [
    fallsBackWith('simulation', "simulated sites train on shares of the host's file", NONE, IN_SIMULATION),
  ],
  'keep-best': [
    offWith('simulation', 'a simulation saves its last model', 'Use `heliotrope train`.', IN_SIMULATION),
    NOT_VALIDATED,
  ],
  publishing: [
    refuses(
      ['private-data', 'site-dp', 'dp-sgd'],
      'publish would reveal losses and intermediate models of a run with {key}, to which the owners of its data have not agreed',
      'Remove publish. With their consent, push the trained model with `heliotrope export --push`.',
    ),
  ],
  'target-loss': [NOT_VALIDATED],
  'early-stopping': [NOT_VALIDATED],

  'data-ranges': [
    refuses(
      ['external', 'private-data', 'secure-aggregation', 'dp-sgd', 'rl'],
      'the host cannot assign the records of each step with {setting}',
      USE_SHARDS,
    ),
    refuses(
      [...NO_COMMON_START, 'sampling', 'shared-momentum'],
      'assigned data ranges need each step to be in one merge of the whole model, which {setting} rules out',
      USE_SHARDS,
    ),
    refuses('scaffold', '{setting} corrects for data that stay with one island', USE_SHARDS),
  ],
  'hand-over': [
    refuses(
      ['external', 'private-data', 'secure-aggregation', 'dp-sgd'],
      'hand-over sends the optimizer state to other islands, which would reveal what {setting} keeps private',
      REMOVE_HAND_OVER,
    ),
    refuses(
      'rl',
      'hand-over does not work with reinforcement learning: the host assigns its batches',
      REMOVE_HAND_OVER,
    ),
    refuses(
      [...NO_COMMON_START, 'sampling', 'shared-momentum', 'minimum-quorum', 'butterfly'],
      'hand-over needs plain synchronous rounds that one island can train, which {setting} rules out',
      REMOVE_HAND_OVER,
    ),
    refuses(
      ['scaffold', 'fedprox'],
      'the optimizer state of a hand-over cannot be checked, because {setting} adds to the clipped gradients',
      REMOVE_HAND_OVER,
    ),
    fallsBackWith(
      ['python-island', 'relay', 'large-model'],
      'the run passes on without the optimizer state, and an island that is relieved may lose its round',
      NONE,
      IN_HAND_OVER,
    ),
  ],
  'measured-schedule': [
    NOT_IN_PLAIN_ROUNDS,
    offWith('rl', 'in reinforcement learning, all islands must hold the same whole policy version', NONE),
    offWith('dp-sgd', 'with {key}, the noise is calibrated for stop.steps steps on every island', NONE),
  ],
  'adaptive-overlap': [
    NOT_IN_PLAIN_ROUNDS,
    offWith('rl', 'in reinforcement learning, all islands must hold the same whole policy version', NONE),
    offWith('relay', 'the host cannot measure the link of an island behind a relay', JOIN_DIRECTLY),
  ],
  'adaptive-rates': [NOT_IN_PLAIN_ROUNDS],
  elastic: [NOT_IN_PLAIN_ROUNDS],
  'strategy-compression': [
    offWith(
      'secure-aggregation',
      '{key} sums the updates without decoding them, so islands upload 4 bytes per parameter',
      NONE,
    ),
  ],
  'adaptive-compression': [
    offWith('secure-aggregation', '{key} sums the updates without decoding them', NONE),
    offWith('robust-averaging', '{setting} would take a coarser update for an outlier', NONE),
    offWith('sampling', 'with {key}, islands keep no compression error between rounds', NONE),
    offWith(
      'verification',
      "a verified island must use the run's codec, since a coarser one could hide skipped work",
      NONE,
    ),
  ],
  'slow-downlinks': [
    offWith('secure-aggregation', '{key} needs the masks of all islands, so every round waits for the slowest', NONE),
    offWith(['sampling', 'asynchronous'], 'with {setting}, no merge waits for a download', NONE),
  ],
  'batch-splitting': [
    offWith(
      'verification',
      'with inner.dropout, the masks depend on the micro-batches, which the host must reproduce',
      'Raise inner.microBatches if a verified island runs out of memory.',
    ),
  ],

  'spike-recovery': [
    offWith('site-dp', 'with {key}, no step is repeated, and a served run pauses at its best model', NONE),
    offWith(
      'dp-sgd',
      'with {key}, repeated steps spend privacy budget, so a served run repeats them only to undo a faulty site',
      NONE,
    ),
    offWith(
      'secure-aggregation',
      'with {key}, the host cannot tell the updates of sites apart, so a served run pauses at its best model',
      NONE,
    ),
  ],

  'island-limit': [
    offWith(
      ['external', 'classifier', 'fine-tuning'],
      'the diminishing returns of more islands were measured only for new language models, not with {setting}',
      NONE,
    ),
    offWith('private-data', 'with {key}, the data of every site are needed', NONE),
    offWith(
      ['sampling', 'secure-aggregation', ...NOT_THE_MEAN, 'minimum-quorum'],
      '{setting} needs a minimum number of islands',
      NONE,
    ),
  ],
  'energy-plan': [
    offWith(
      'browser-island',
      "browser islands send no forecast, and follow only their visitor's rules",
      USE_FULL_ISLAND,
    ),
    offWith('simulation', 'simulated islands have no planner', 'Use `heliotrope train`.', IN_IGNORED_KEYS),
  ],

  mixture: [
    refuses('private-data', 'the host mixes data.sources, but with {key} each island reads its own files', CHOOSE_ONE),
    refuses(
      'dp-sgd',
      'differential privacy samples every record with one probability, not by the weights of data.sources',
      USE_PATHS,
    ),
    refuses('rl', 'reinforcement learning draws its prompts from one set, not from data.sources', USE_PATHS),
  ],

  streaming: [
    fallsBackWith(
      'several-sources',
      'data.paths has several entries, so each gives a fixed sample',
      'To stream them, use data.sources.',
    ),
    fallsBackWith('private-data', '{setting is}, so the host serves no text and reads a fixed sample', NONE),
    fallsBackWith('dp-sgd', 'differential privacy samples from all examples of a fixed set', NONE),
    fallsBackWith('simulation', 'a simulation reads a fixed sample from disk', NONE),
  ],

  verification: [
    offWith('rl', 'rollouts are not stored (learners check them, but nobody checks a learner)', NONE),
    offWith(
      'large-model',
      'the run trains more than 150 million parameters, which are too many to hash at every step and to upload for each check',
      NONE,
    ),
    offWith('external', "only the islands have the model's code", NONE),
    offWith('private-data', 'the data are private', NONE),
    offWith('secure-aggregation', 'secure aggregation masks the updates', NONE),
    offWith('scaffold', 'islands use private SCAFFOLD control variates', NONE),
    offWith('dp-sgd', 'islands add private noise ({key})', NONE),
    offWith('shared-momentum', 'islands average their momentum', REMOVE),
    offWith(
      NO_COMMON_START.filter((id) => id !== 'overlap' && id !== 'exact-overlap'),
      '{setting is}, so the host cannot follow the weights from one round to the next',
      REMOVE_OR_STRATEGY,
    ),
    refuses(
      'python-island',
      "the host verifies this island's work by recomputation, but a Python island does not record what the host needs for that",
      'Join with `heliotrope join`, which can also train with PyTorch.',
    ),
  ],

  market: [
    refuses(
      'private-data',
      'the run has {key}: each island trains on its own data, and rented islands have none',
      'Remove {key} to send the data to rented islands, or invite the data owners instead.',
      { reportedIn: 'src/market/agents/tenant/requirements.ts' },
    ),
  ],

  relay: [
    refuses(
      NOT_THE_MEAN,
      "this run uses the averaging rule {value}, which needs each island's update, but a relay uploads only their average",
      'Let the islands join the run directly, or host it with `outer.averaging: mean`.',
    ),
    fallsBackWith('rl', 'a relay carries no rollouts, so its islands join the host directly', NONE, {
      reportedIn: 'src/coordinator/features/rl/server.ts',
    }),
    fallsBackWith('verification', 'the host needs each verified update, so the island joins it directly', NONE, {
      reportedIn: 'src/coordinator/server/handshake.ts',
    }),
  ],
  'regional-averaging': [
    refuses(
      [...UNMERGED_PROGRESS, 'scaffold'],
      "{setting} depends on each island's own trajectory",
      'Start the relay without --merges: its islands then take part only in the global merge.',
      { reportedIn: 'src/exchange/relay/relay.ts' },
    ),
  ],

  'embedded-engine': [
    refuses(NEEDS_PYTORCH, '{setting} needs the PyTorch engine', 'Use --engine pytorch, or let the island choose.', {
      reportedIn: 'src/exchange/protocol/run-file/requirements.ts',
    }),
  ],
  'pytorch-engine': [
    refuses(
      'analytics',
      'a query trains no model',
      'Use --engine embedded, or let the island choose.',
      IN_PYTORCH_ENGINE,
    ),
  ],
  'browser-island': [
    refuses(NEEDS_PYTORCH, '{setting} needs the PyTorch engine', USE_FULL_ISLAND, {
      reportedIn: 'src/coordinator/server/capabilities.ts',
    }),
    refuses('private-data', 'a browser island has no data of its own', 'Join with `heliotrope join --data`.', {
      reportedIn: 'src/island/core/session/startup.ts',
    }),
  ],
  'python-island': [
    refuses(
      ['scaffold', 'personal', 'dp-sgd'],
      'only full islands implement {setting}',
      USE_FULL_ISLAND,
      IN_PYTHON_LOOP,
    ),
  ],

  simulation: [
    refuses(
      'rl',
      'the simulator has no rollout islands',
      'For simulated homes, use `heliotrope train RUN.yaml --homes FILE`.',
      IN_SIMULATION,
    ),
    refuses('external', 'it trains an external PyTorch model', 'Simulate a built-in architecture.'),
    refuses('analytics', 'it is a federated query and trains no model', 'Host it: heliotrope serve FILE.'),
    refuses('personal', 'each island keeps a personalized model ({key})', REMOVE),
    refuses(
      ['site-dp', 'dp-sgd'],
      'the simulator does not support {key}',
      'Remove it to simulate training without noise.',
    ),
  ],
  'dry-run': [
    refuses(
      'rl',
      'the estimate does not model rollouts',
      'Start the run: its first steps show the time that remains.',
      {
        reportedIn: 'src/api/launch/estimate/dry-run.ts',
      },
    ),
  ],
  slices: [
    offWith(WHOLE_FRAGMENTS, '{setting} needs whole fragments, so one thread merges each of them', NONE, IN_LOAD_STATE),
    offWith(
      ['running-statistics', 'plug-in-optimizer'],
      'merged statistics and plug-in optimizers need whole fragments, so one thread or merge worker holds each of them',
      'To spread a large model, raise outer.fragments.',
      IN_LOAD_STATE,
    ),
  ],
  'sliced-transfers': [
    offWith('verification', 'the host checks an update as a whole', NONE, IN_SLICED_EXCHANGE),
    offWith('relay', 'a relay averages whole updates', NONE, IN_SLICED_EXCHANGE),
    offWith(
      'hand-over',
      'an island recognizes its stored model, and in float32 its own update, by the hash of the whole fragment',
      NONE,
      IN_SLICED_EXCHANGE,
    ),
    offWith(
      ['private-text', 'private-examples'],
      'a site sends its updates only to the host, and its audit log records whole transfers',
      NONE,
      { reportedIn: 'src/island/node/run-island.ts' },
    ),
    offWith(
      'adaptive-compression',
      'below 10 Mbit/s, a full island uploads whole fragments, which resume more finely',
      NONE,
      {
        reportedIn: 'src/island/core/session/fragment-sync.ts',
      },
    ),
    offWith('browser-island', 'a browser island uses only its WebSocket', NONE, {
      reportedIn: 'src/island/core/handshake.ts',
    }),
  ],
  'merge-workers': [
    refuses(
      WHOLE_FRAGMENTS,
      'a merge worker holds only slices, but {setting} needs whole fragments',
      'Remove {key} or the outer.strategy that sets it, or omit --merge-workers.',
    ),
  ],
  failover: [
    refuses(
      'uploads',
      "an upload is stored only on one host's disk",
      'Copy the data into the --data-root of every host.',
      {
        reportedIn: 'src/host/new-run/data-folders.ts',
      },
    ),
  ],
};

export const CONFLICTS: readonly Conflict[] = Object.entries(TABLE).flatMap(([feature, rows]) =>
  rows.map((each) => ({ feature: feature as FeatureId, ...each })),
);
