import { z } from 'zod';
import { CODEC_PATTERN, type CodecName, NUMBER_CODECS } from '../codec-names.ts';
import { ISLAND_NAME } from '../identity.ts';
import { MAX_SUM_SITES } from '../secure-sum.ts';
import { count, positive, share } from './numbers.ts';
import { FRAGMENTATIONS, STRATEGY_NAMES, TOPOLOGIES } from './outer-names.ts';

/** The `outer` section of a run file: how the islands' updates are merged. */

const codec = z
  .string()
  .regex(
    CODEC_PATTERN,
    `must be one of ${NUMBER_CODECS.join(', ')}, optionally prefixed with top-1/N+ (N from 2 to 4096) or low-rank-R+ (R from 1 to 256)`,
  )
  // The regular expression above accepts only valid codec names, so the cast is safe.
  .transform((name) => name as CodecName);

const differentialPrivacySchema = z.strictObject({
  epsilon: positive
    .max(1_000)
    .describe('Site-level privacy budget ε for the whole run. The run stops before exceeding it.'),
  delta: positive.lt(1).default(1e-5).describe('Failure probability δ of the (ε, δ) privacy guarantee.'),
  clip: positive
    .max(1e6)
    .default(1)
    .describe("Maximum L2 norm of a site's update per round. Larger updates are scaled down to it."),
  adaptiveClip: z
    .literal(true)
    .optional()
    .describe(
      'Adapt the clipping norm to the median update norm, starting from `clip`. Suited to about 30 or more sites per round.',
    ),
  noise: positive
    .min(1e-3)
    .max(1e6)
    .optional()
    .describe(
      'Noise multiplier z: the standard deviation of the noise in a sum, divided by `clip`. Default: the smallest value for which ε lasts for all merges.',
    ),
});

const samplingSchema = z
  .strictObject({
    sites: count(10_000).optional().describe('Number of islands sampled per round.'),
    share: positive
      .max(1)
      .optional()
      .describe('Probability with which each island is sampled per round (Poisson sampling), such as 0.1.'),
    by: z
      .enum(['chance', 'weight'])
      .default('chance')
      .describe(
        'uniform: sample all islands with equal probability. weight: sample in proportion to outer.siteWeights, then weight the sampled islands equally.',
      ),
    spare: z
      .number()
      .min(0)
      .max(10)
      .default(0)
      .describe('Fraction of extra islands to sample, to allow for stragglers: 0.3 samples 130 instead of 100.'),
    deadlineS: positive
      .max(31_536_000)
      .optional()
      .describe(
        'Round deadline in seconds. After it, the round ends once one island has finished; the others upload their partial work.',
      ),
  })
  .refine(
    ({ sites, share }) => (sites === undefined) !== (share === undefined),
    'needs either sites or fraction, but not both',
  );

/** Only the coordinator runs averaging rules and outer optimizers, so islands accept any name. */
const ruleName = z.string().regex(/^[\w-]{1,64}$/, 'must be 1 to 64 letters, digits, dashes and underscores');

export const outerFields = {
  schedule: z
    .enum(['measured', 'fixed'])
    .optional()
    .describe(
      "measured: in a run that lasts minutes or longer, round length, overlap and each island's steps follow measured times, and innerSteps is the minimum unless targetRounds is set. fixed: nothing adapts to speeds or links, so the run is reproducible. Default: measured in plain synchronous rounds of the strategy auto, except with private data, differential privacy, or another round length than the default.",
    ),
  handOver: z
    .boolean()
    .optional()
    .describe(
      'With `islands: 1`: the run passes from one island to the next with its optimizer state and data position, and further islands share its steps. Default: true in plain synchronous rounds of the strategy auto, except with private data, differential privacy, reinforcement learning, schedule: fixed, or stop.steps in rounds of another length than the default.',
    ),
  dataAssignment: z
    .enum(['ranges', 'shards'])
    .optional()
    .describe(
      "ranges: islands are assigned ranges of one order of the data, and each record is merged once per epoch. shards: each island reads a fixed shard, which is not trained on while that island is absent. Default: ranges for the host's data in synchronous rounds, except with schedule: fixed, and for stop.steps without the measured schedule.",
    ),
  innerSteps: count(100_000).describe('Inner steps (H) between two merges of a fragment.'),
  innerStepsGrowth: z
    .number()
    .min(0)
    .max(10)
    .describe('Growth factor c: H grows as c · √step, from innerSteps up to 100. 0 keeps H constant.'),
  startSteps: z
    .int()
    .min(0)
    .max(1_000_000)
    .describe('Number of initial steps that are merged after every step (synchronous warm-up).'),
  stepsBySpeed: z
    .boolean()
    .describe('Give slower islands fewer inner steps per round, so that all islands finish at the same time.'),
  fragments: count(1_000).describe(
    'Number of fragments (P) into which the parameters are split. Each is merged on its own schedule.',
  ),
  fragmentation: z
    .enum(FRAGMENTATIONS)
    .describe(
      'How parameters are assigned to fragments: balanced (equal sizes), sequential (adjacent layers) or strided (interleaved layers).',
    ),
  sliceElements: z
    .int()
    .min(0)
    .max(2 ** 28)
    .multipleOf(2 ** 18, 'must be 0 or a multiple of 262144')
    .optional()
    .describe(
      'Values per slice, the unit in which a fragment is sent, merged and stored: a multiple of 262144, or 0 for whole fragments. Doubled until a fragment has at most 4096 slices. Default: 4194304.',
    ),
  rate: positive.max(10).describe('Learning rate (η) of the outer optimizer.'),
  optimizer: ruleName,
  momentum: z.number().min(0).lt(1).describe('Momentum (μ) of the outer optimizer; β₁ for adam and yogi.'),
  adaptiveRates: z
    .boolean()
    .optional()
    .describe(
      'Adjust learningRate and momentum to the number of islands in each merge, where it differs from `islands`. Applies to synchronous rounds of one fragment. Default: true for a new language model with the default strategy.',
    ),
  elastic: z
    .boolean()
    .optional()
    .describe(
      "Follow the islands that train: a fine-tune multiplies its inner learning rate by their number and takes their plain mean, a new model's outer step counts unequal updates as fewer islands, and islands that share a short run take fewer than innerSteps per round. Default: true for a language model on the host's data with the strategy auto, unless it would override the file's own outer step or round length.",
    ),
  gainExponent: z
    .number()
    .min(0)
    .max(1)
    .optional()
    .describe(
      "Exponent p of a new model's outer step: the gain η / (1 − μ) of a merge grows as islands^p, and the output matrix and norm weights take the islands' mean. Default: 0.5 for a new language model with the default strategy.",
    ),
  maxInnerRateFactor: z
    .number()
    .min(1)
    .max(8)
    .optional()
    .describe(
      'The inner learning rate is multiplied by the number of islands that train in a round, up to this factor. It needs assigned data ranges. Default for a fine-tune with elastic merges: up to 8, so that the result stays within 4 times the default learning rate, or 8 times the customary one of AdamW if that is more. Muon gets less at hidden sizes below 512. 1 for other runs.',
    ),
  targetRounds: count(1_000_000)
    .optional()
    .describe(
      'With the measured schedule, rounds get shorter than innerSteps until the run has about this many, as far as no island has to wait. 1 turns that off. A run of only a few minutes keeps its usual rounds. Default: 256 for a new language model with the default strategy and innerSteps.',
    ),
  maxTrafficGB: positive
    .max(1e9)
    .optional()
    .describe(
      'Traffic cap for metered links: the most gigabytes that one island uploads and downloads for merges in the whole run. The measured schedule lengthens the rounds to keep it, which raises the loss. With any cap, it plans the rounds from the start, also in a short run. The run needs a number of steps or epochs. Downloads of the model and the data are not counted, nor the optimizer state at a hand-over, whose periodic backups the cap turns off. Default: no cap.',
    ),
  warmStart: z
    .boolean()
    .optional()
    .describe(
      "An island that joins a run in progress starts with another island's optimizer state. Default: true for a new language model with the default strategy and assigned data ranges, unless maxTrafficGB is set.",
    ),
  momentumPeriod: count(100_000).describe('delayed-nesterov: number of merges (N) between two momentum updates.'),
  secondMomentum: z.number().min(0).lt(1).describe('adam, yogi: decay rate (β₂) of the second moment.'),
  adaptivity: positive.max(1).describe('adam, yogi: the constant (τ) added to the denominator of the update.'),
  tailAverage: z
    .number()
    .min(0)
    .max(1_000)
    .describe(
      'Exponent γ of weight averaging. The result is the average of all merged models, with weight n^γ for the n-th: roughly the last 1 / (γ + 1) of the run. 0 uses only the last model.',
    ),
  shareMomentumEvery: count(100)
    .optional()
    .describe(
      "Average Muon's momentum (the slow one, with inner.slowMomentum) across islands every this many rounds; joining islands start from the average. If omitted, each island keeps its own.",
    ),
  quorum: z
    .union([z.literal('all'), count(100_000)])
    .describe('Number of islands that must be ready to merge before the grace period starts, or all.'),
  pull: z
    .enum(['present', 'due'])
    .describe(
      'Which islands take part in a merge: present (all connected islands) or due (only those that have finished their inner steps).',
    ),
  graceS: z
    .number()
    .min(0)
    .max(86_400)
    .describe('Grace period: maximum seconds that a merge waits for stragglers once the quorum is reached.'),
  maxStaleness: z
    .int()
    .min(0)
    .max(10_000)
    .describe('Maximum staleness of an update, in merges since its base version. Staler updates are excluded.'),
  overlapSteps: z
    .int()
    .min(0)
    .max(100_000)
    .describe(
      'Inner steps (τ) that an island keeps training while a fragment is being merged, to overlap communication and computation.',
    ),
  adaptiveOverlap: z
    .boolean()
    .optional()
    .describe(
      'Let islands with a slow link keep training during a merge, and keep those steps. The run is faster, but its loss is higher and not reproducible. Applies to synchronous rounds of one fragment. Default: true for a new language model with the default strategy, except in simulations.',
    ),
  exactOverlap: z
    .boolean()
    .describe(
      'Upload a fragment exactly at the step at which it is due, and apply the merged result exactly τ steps later; these steps count towards H (Streaming DiLoCo).',
    ),
  localShare: share.describe(
    'Fraction (α) of its local parameters that an island keeps when it applies a merged fragment.',
  ),
  carryOver: z
    .boolean()
    .describe(
      'Reapply the progress made during a merge on top of the merged fragment, and include it in the next update.',
    ),
  oneStepDelay: z
    .boolean()
    .describe('Apply each merged fragment one round late, when the next update is made (DiLoCoX).'),
  weighting: z
    .enum(['tokens', 'tokens-times-rate'])
    .describe(
      'Weight of an update in a merge: the tokens that it trained on, or tokens-times-rate, which is tokens × tokens per step (Decoupled DiLoCo).',
    ),
  weightByExamples: z
    .boolean()
    .optional()
    .describe(
      'Weight each island by its number of training examples, as FedAvg does, instead of by its tokens. Islands send that number to the host. Default: true for private data with the strategy auto or one of the FedAvg family, unless the run has differential privacy, a robust averaging rule, outer.weighting or outer.siteWeights.',
    ),
  siteWeights: z
    .record(z.string().regex(ISLAND_NAME, 'must be an island name, as in `heliotrope join --name`'), positive.max(1e6))
    .optional()
    .describe(
      'Weight multipliers by island name: `{ north: 2 }` doubles the weight of that island. Default: 1 for each.',
    ),
  stalenessDiscount: z
    .number()
    .min(0)
    .max(10)
    .optional()
    .describe(
      'Staleness exponent a: the weight of an update that is s merges stale is multiplied by (1 + s)^-a. FedBuff uses 0.5.',
    ),
  sampling: samplingSchema
    .optional()
    .describe('Client sampling: only a subset of the islands trains in each round. If omitted, all islands train.'),
  topology: z
    .enum(TOPOLOGIES)
    .describe(
      'star (default): islands upload to the coordinator, which averages. butterfly: islands that can reach each other run a peer-to-peer all-reduce.',
    ),
  averaging: ruleName,
  faultyShare: z
    .number()
    .min(0)
    .lt(0.5)
    .describe('Fraction of malicious (Byzantine) islands that trimmed-mean, krum and multi-krum must tolerate.'),
  normBound: z
    .number()
    .min(1)
    .max(1e6)
    .describe(
      'Maximum norm of an update, as a multiple of the median norm. Larger updates are scaled down. Needs at least three islands.',
    ),
  proximal: z
    .number()
    .min(0)
    .max(100)
    .describe(
      'FedProx coefficient (μ) of the proximal term, which pulls inner steps towards the latest global parameters.',
    ),
  upCodec: codec.describe(
    'Compression of uploads. f32 is lossless; other codecs (int4, e3m0, int2, sign …) quantize deltas with error feedback. top-1/64+int4 keeps the largest 1/64 of the values; low-rank-8+int4 factorizes matrices at rank 8 or less.',
  ),
  fastLinkCodec: z
    .enum(NUMBER_CODECS)
    .optional()
    .describe(
      'Replaces upCodec for islands whose measured uplink is at least 1 Gbit/s, where encoding can take longer than sending. Default: none.',
    ),
  errorFeedback: z
    .boolean()
    .optional()
    .describe(
      "Add each delta's compression error to the next delta, in both directions. Default: true, unless the default strategy chooses int2 itself. Without error feedback, int2 shrinks the update norm by a quarter: raise outer.learningRate by a third.",
    ),
  secureAggregation: z
    .strictObject({
      minSites: z
        .int()
        .min(3)
        .max(MAX_SUM_SITES)
        .default(3)
        .describe('Minimum number of islands in a sum. A sum with fewer updates is never unmasked.'),
      range: positive
        .max(1e6)
        .default(8)
        .describe(
          'Maximum absolute change of a parameter per round. Larger changes are clipped, and the island reports it.',
        ),
      maxWeightRatio: z
        .number()
        .min(1)
        .max(1_000)
        .optional()
        .describe(
          "With outer.weightByExamples, the most that one site counts relative to another. A higher ratio follows the sites' sizes more closely, and the mean then hides a large site's update less. Default: 8.",
        ),
      whole: z
        .literal(true)
        .optional()
        .describe('Sum integers exactly, for federated analytics. Set automatically from `analytics`.'),
      committee: z
        .literal('all')
        .optional()
        .describe(
          'Islands that hold the secret shares for unmasking. all: every island, up to 128, so that a third of them would have to collude with the coordinator. Default: all in a run of up to 128 islands, and otherwise about 70.',
        ),
    })
    .or(z.literal(false).transform(() => undefined))
    .optional()
    .describe(
      "Secure aggregation: the coordinator learns only the weighted mean of the updates, and the sum of the sites' scores. Needs outer.averaging mean and outer.upCodec f32. Default: on with data.private and three or more islands, unless another setting rules it out. With false, each site must agree to unmasked updates.",
    ),
  differentialPrivacy: differentialPrivacySchema
    .optional()
    .describe(
      'Site-level differential privacy: islands clip their updates and add noise, so that the sum reveals little about any one site. Needs outer.secureAggregation.',
    ),
  downCodec: codec.describe(
    'Compression of the merged fragments that islands download; same values as upCodec. With `pull: due` or sampling, fragments are always sent in full as f32.',
  ),
};
export const strategy = z.enum(STRATEGY_NAMES);

export interface RuleNames {
  readonly averagings: readonly string[];
  readonly optimizers: readonly string[];
}

const rulesAmong = ({ averagings, optimizers }: RuleNames) => ({
  optimizer: z
    .enum(optimizers)
    .pipe(ruleName)
    .describe(
      'Outer optimizer that applies the merged pseudo-gradient: nesterov (DiLoCo), delayed-nesterov (asynchronous merges), momentum (FedAvgM), adam or yogi.',
    ),
  averaging: z
    .enum(averagings)
    .pipe(ruleName)
    .describe(
      'Rule that combines the updates: mean, radial-directional, onwards (drops components that oppose the momentum), heloco (rotates updates towards the momentum), or a Byzantine-robust rule: median, trimmed-mean, krum, multi-krum or geometric-median.',
    ),
});

/** @param names the accepted rule names; if omitted, any name is accepted */
export const outerSchemaOf = (names?: RuleNames) =>
  z
    .strictObject({
      strategy: strategy
        .default('auto')
        .describe(
          'Preset that supplies defaults for the other outer keys. auto chooses them from the size of the run. Default: auto, or data-parallel with `rl`.',
        ),
      ...z.object({ ...outerFields, ...(names && rulesAmong(names)) }).partial().shape,
    })
    .describe("How the islands' updates are merged. Omitted keys take their values from the strategy.")
    .prefault({});

/** Privacy settings of a resolved job, in which `noise` is required. */
export const resolvedPrivacy = differentialPrivacySchema
  .extend({ noise: differentialPrivacySchema.shape.noise.unwrap() })
  .optional();
