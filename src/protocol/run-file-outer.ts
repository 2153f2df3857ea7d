import { z } from 'zod';
import { CODEC_PATTERN, type CodecName, NUMBER_CODECS } from './codec-names.ts';
import { ISLAND_NAME } from './identity.ts';
import { FRAGMENTATIONS, STRATEGY_NAMES, TOPOLOGIES } from './outer-names.ts';
import { count, positive, share } from './run-file-numbers.ts';
import { MAX_SUM_SITES } from './secure-sum.ts';

/** `outer` of a run file: how islands learn together. */

const codec = z
  .string()
  .regex(
    CODEC_PATTERN,
    `must be one of ${NUMBER_CODECS.join(', ')}, alone or behind top-1/N+ (N from 2 to 4096) or low-rank-R+ (R from 1 to 256)`,
  )
  // The pattern is the type.
  .transform((name) => name as CodecName);

const differentialPrivacySchema = z.strictObject({
  epsilon: positive
    .max(1_000)
    .describe('ε: what all sums of the run may say about any one site. The run ends before it says more.'),
  delta: positive.lt(1).default(1e-5).describe('δ: how likely that promise may fail.'),
  clip: positive
    .max(1e6)
    .default(1)
    .describe("The largest length of a site's update in a round; longer ones are scaled down to it."),
  adaptiveClip: z
    .literal(true)
    .optional()
    .describe('From `clip` on, it follows the median length of updates. For some 30 sites a round, and more.'),
  noise: positive
    .min(1e-3)
    .max(1e6)
    .optional()
    .describe(
      "z: the noise of a sum over `clip`. Left out, it is the least with which ε lasts for all of the run's merges.",
    ),
});

const samplingSchema = z
  .strictObject({
    sites: count(10_000).optional().describe('So many islands each round.'),
    share: positive.max(1).optional().describe('Each island with this chance (Poisson sampling), such as 0.1.'),
    by: z
      .enum(['chance', 'weight'])
      .default('chance')
      .describe('weight: in proportion to outer.siteWeights, and then all that were picked count alike.'),
    spare: z
      .number()
      .min(0)
      .max(10)
      .default(0)
      .describe('Share of further islands that are picked, as some will not finish: 0.3 picks 130 for 100.'),
    deadlineS: positive
      .max(31_536_000)
      .optional()
      .describe(
        'After so many seconds a round ends as soon as one island has finished; others hand in what they have.',
      ),
  })
  .refine(({ sites, share }) => (sites === undefined) !== (share === undefined), 'needs sites or share, and not both');

/** Only the coordinator averages and steps: an island takes part whatever the rule is called. */
const ruleName = z.string().regex(/^[\w-]{1,64}$/, 'must be 1 to 64 letters, digits, dashes and underscores');

export const outerFields = {
  innerSteps: count(100_000).describe('H: inner steps between two merges of a fragment.'),
  innerStepsGrowth: z
    .number()
    .min(0)
    .max(10)
    .describe('c: H grows with the run, as c · √step, from innerSteps up to 100. 0: it stays.'),
  startSteps: z
    .int()
    .min(0)
    .max(1_000_000)
    .describe('Steps at the start of the run that are merged one by one: a synchronous start.'),
  stepsBySpeed: z.boolean().describe('Slower islands take fewer inner steps, so that all are due at the same time.'),
  fragments: count(1_000).describe('P: fragments of the parameters, each merged at its own time.'),
  fragmentation: z
    .enum(FRAGMENTATIONS)
    .describe('How they are cut: balanced in bytes, or whole layers, sequential (neighbours) or strided (apart).'),
  rate: positive.max(10).describe("η: the outer optimizer's rate."),
  optimizer: ruleName,
  momentum: z.number().min(0).lt(1).describe('μ: its momentum; β₁ of adam and yogi.'),
  momentumPeriod: count(100_000).describe('N of delayed-nesterov: merges from one momentum step to the next.'),
  secondMomentum: z.number().min(0).lt(1).describe('β₂ of adam and yogi.'),
  adaptivity: positive.max(1).describe('τ of adam and yogi.'),
  tailAverage: z
    .number()
    .min(0)
    .max(1_000)
    .describe(
      'γ: the result is a mean of all merged models, the n-th with weight n^γ: about the last 1 / (γ + 1) of them. 0: the last one alone.',
    ),
  shareMomentumEvery: count(100)
    .optional()
    .describe(
      "Islands average Muon's momentum (with inner.slowMomentum the slow one) every so many rounds, and whoever joins begins with that average. Left out, each keeps its own.",
    ),
  quorum: z
    .union([z.literal('all'), count(100_000)])
    .describe('Quorum: islands that must be due before the grace begins.'),
  pull: z
    .enum(['present', 'due'])
    .describe('Who takes part in a merge: all connected islands, or only those that are due.'),
  graceS: z.number().min(0).max(86_400).describe('Grace: seconds that a merge waits for further islands at most.'),
  maxStaleness: z
    .int()
    .min(0)
    .max(10_000)
    .describe('Largest staleness: merges that a contribution may be behind; staler ones are left out.'),
  overlapSteps: z
    .int()
    .min(0)
    .max(100_000)
    .describe('τ: overlap, the steps that an island trains on while its fragment is merged.'),
  exactOverlap: z
    .boolean()
    .describe(
      'Read a fragment at the step at which it is due, and write what was merged τ steps later: τ lies inside H (Streaming DiLoCo).',
    ),
  localShare: share.describe('α: share of its own parameters an island keeps when a merged fragment arrives.'),
  carryOver: z
    .boolean()
    .describe('Keep what was trained during a merge on top of its result, and count it for the next one.'),
  oneStepDelay: z
    .boolean()
    .describe('Take a merged fragment one round later, when the next contribution is made (DiLoCoX).'),
  weighting: z.enum(['tokens', 'tokens-times-rate']),
  siteWeights: z
    .record(z.string().regex(ISLAND_NAME, 'must name an island, as `heliotrope join --name` does'), positive.max(1e6))
    .optional()
    .describe('What contributions of single islands count, by name: `{ north: 2 }` counts twice. Others count 1.'),
  stalenessDiscount: z
    .number()
    .min(0)
    .max(10)
    .optional()
    .describe('a: a contribution whose base is s merges old weighs (1 + s)^-a as much. FedBuff has 0.5.'),
  sampling: samplingSchema
    .optional()
    .describe('Client sampling: only some of the islands train each round, others the next time. Left out, all do.'),
  topology: z
    .enum(TOPOLOGIES)
    .describe(
      'star (default): islands hand in to the coordinator, which adds up. butterfly: islands that reach one another add up among each other.',
    ),
  averaging: ruleName,
  faultyShare: z
    .number()
    .min(0)
    .lt(0.5)
    .describe('Share of lying islands that trimmed-mean, krum and multi-krum have to tolerate.'),
  normBound: z
    .number()
    .min(1)
    .max(1e6)
    .describe(
      'How many times the median length a contribution may have; longer ones are scaled down. Needs three islands.',
    ),
  proximal: z
    .number()
    .min(0)
    .max(100)
    .describe('μ of FedProx: pulls inner steps towards the newest global parameters.'),
  upCodec: codec.describe(
    'How islands send: f32 is exact; the others carry differences with error feedback. int4, e3m0, int2, sign …; top-1/64+int4: the largest number in 64; low-rank-8+int4: matrices as products of rank 8 at most.',
  ),
  errorFeedback: z
    .boolean()
    .optional()
    .describe(
      'Whether what a codec left out of one difference is added to the next, both ways; default true, but where the default rule itself chooses int2. Without it int2 shortens an update by a quarter: raise outer.rate by a third.',
    ),
  secureAggregation: z
    .strictObject({
      minSites: z
        .int()
        .min(3)
        .max(MAX_SUM_SITES)
        .default(3)
        .describe('Islands whose updates are in a sum at least: of fewer nothing is ever opened.'),
      range: positive
        .max(1e6)
        .default(8)
        .describe('How far a parameter may move in a round; beyond it an update is cut off, and its island says so.'),
      whole: z
        .literal(true)
        .optional()
        .describe('Of a question: its numbers are whole ones, and are added up exactly. Follows from `question`.'),
      committee: z
        .literal('all')
        .optional()
        .describe(
          'Who holds what takes the masks off: `all` islands, up to 128, so that a third of them would have to conspire with the coordinator. Left out: ten islands, or some 70 of a sum of more than 128.',
        ),
    })
    .optional()
    .describe(
      'The coordinator learns the weighted mean of the updates, and no single one (secure aggregation). Needs outer.averaging mean and outer.upCodec f32.',
    ),
  differentialPrivacy: differentialPrivacySchema
    .optional()
    .describe(
      'Islands add noise to their updates, so that not even their sum says much about one of them. Needs outer.secureAggregation.',
    ),
  downCodec: codec.describe(
    'How merged fragments come back; where only islands that are due get them (`pull: due`) always whole, in f32.',
  ),
};
export const strategy = z.enum(STRATEGY_NAMES);

/** The rules that a coordinator has, and so a run file may name. */
export interface RuleNames {
  readonly averagings: readonly string[];
  readonly optimizers: readonly string[];
}

const rulesAmong = ({ averagings, optimizers }: RuleNames) => ({
  optimizer: z
    .enum(optimizers)
    .pipe(ruleName)
    .describe(
      'How the merged pseudo-gradient is followed: nesterov (DiLoCo), delayed-nesterov (islands one by one), momentum (FedAvgM), adam, yogi.',
    ),
  averaging: z
    .enum(averagings)
    .pipe(ruleName)
    .describe(
      'mean, radial-directional, onwards (without what points against the momentum), heloco (turned towards the momentum), or a rule that holds when some islands lie: median, trimmed-mean, krum, multi-krum, geometric-median.',
    ),
});

/** @param names left out, a rule may have any name */
export const outerSchemaOf = (names?: RuleNames) =>
  z
    .strictObject({
      strategy: strategy.default('auto'),
      ...z.object({ ...outerFields, ...(names && rulesAmong(names)) }).partial().shape,
    })
    .describe('How islands learn together; what is left out follows from the strategy.')
    .prefault({});

/** With every choice made: how much noise is one. */
export const resolvedPrivacy = differentialPrivacySchema
  .extend({ noise: differentialPrivacySchema.shape.noise.unwrap() })
  .optional();
