import { z } from 'zod';
import { ENDLESS_STEPS, isEndless } from './endless.ts';
import { dataSchema, tokenizerSchema } from './run-file-data.ts';
import { marketSchema } from './run-file-market.ts';
import { modelSchema } from './run-file-model.ts';
import { count, positive, share } from './run-file-numbers.ts';
import { outerFields, outerSchemaOf, type RuleNames, resolvedPrivacy, strategy } from './run-file-outer.ts';
import { questionSchema } from './run-file-question.ts';

/**
 * The run file: what to train, on what, how islands learn together, and when to stop. This declaration is the
 * type, the validator and, through `npm run schema`, the published JSON Schema.
 */

const context = z.int().min(2).max(65_536);

/** Of `inner`: what each example of an island's data has. */
const examplePrivacy = z.strictObject({
  epsilon: positive
    .max(1_000)
    .describe(
      'ε: what all steps of an island may say about any one of its examples. It trains no more before it says more.',
    ),
  delta: positive
    .lt(1)
    .default(1e-5)
    .describe('δ: how likely that promise may fail; well below one over the examples that an island has.'),
  clip: positive
    .max(1e6)
    .default(1)
    .describe(
      "The largest length of an example's gradient; longer ones are scaled down to it. Takes the place of clipNorm.",
    ),
  noise: positive
    .min(0.2)
    .max(1e5)
    .optional()
    .describe(
      'z: the noise of a step over `clip`. Left out, each island finds the least with which its ε lasts for the whole run.',
    ),
});

const optimizer = z.enum(['muon', 'adamw', 'sgd']);
const schedule = z.enum(['cosine', 'constant', 'wsd', 'inverse-time']);

const holdSteps = count(ENDLESS_STEPS);
const warmUpSteps = z.int().min(0).max(1_000_000);

const weightDecay = z.union([
  z.number().min(0).max(10),
  z.strictObject({
    matrix: z.number().min(0).max(10).default(0),
    embedding: z.number().min(0).max(10).default(0),
    kernel: z.number().min(0).max(10).default(0),
    vector: z.number().min(0).max(10).default(0),
  }),
]);
const momentum = z.number().min(0).lt(1);

const innerSchema = z
  .strictObject({
    optimizer: optimizer
      .optional()
      .describe(
        'muon (default): Muon on the matrices of blocks, AdamW for the rest. With a model.base that is trained whole the default is adamw. With model.architecture external say what its islands use (default adamw): outer settings follow from it.',
      ),
    rate: positive
      .max(10)
      .optional()
      .describe(
        'Top learning rate; default 0.004 for AdamW, 0.05 for SGD, and for Muon 0.6 / √steps, from 0.03 for short runs to 0.004 for long ones, twice that with the strategy data-parallel, and in two bits up to 1.4 times that at widths below 128 and up to 1.6 times with stop.steps and a batch above 8. With model.base lower ones: docs/decisions/0015-fine-tuning-rates.md.',
      ),
    adamRate: positive
      .max(10)
      .optional()
      .describe(
        "With Muon: AdamW's peak rate for embeddings, biases and norms; default 0.8 times Muon's. In two bits (docs/guides/strategies.md) 3.2 / width where that is more, up to 0.05.",
      ),
    muonMomentum: momentum
      .optional()
      .describe(
        'Nesterov momentum of Muon; default 0.8, and 0.7 in two bits with rounds of fewer than 10 steps. Small batches need less than the 0.95 of large ones.',
      ),
    slowMomentum: z
      .strictObject({
        halfLifeSteps: count(100_000).default(35).describe('Steps after which a gradient counts half: several rounds.'),
        share: positive.lt(1).default(0.3).describe('Its share of what is orthogonalized; the fast one has the rest.'),
      })
      .optional()
      .describe(
        "A second, slow momentum beside Muon's own (MT-DAO). It takes 4 bytes of memory for each number of a matrix.",
      ),
    newtonSchulzSteps: count(20)
      .default(3)
      .describe('Newton–Schulz iterations with which Muon orthogonalizes an update.'),
    betas: z.tuple([z.number().min(0).lt(1), z.number().min(0).lt(1)]).default([0.9, 0.95]),
    epsilon: positive.default(1e-8),
    sgdMomentum: momentum
      .optional()
      .describe('Nesterov momentum of SGD; default 0.9, and 0 with outer.strategy scaffold.'),
    weightDecay: weightDecay
      .optional()
      .describe(
        'Decoupled weight decay: of all but biases and norms, or one for each group of parameters; default 0.1, and 0 with sgd, whose rates are higher. In two bits (docs/guides/strategies.md) 0.05 of matrices alone, and half of that without an end date.',
      ),
    schedule: schedule
      .optional()
      .describe(
        'After the warm-up: cosine decay; constant; wsd (constant, then linear decay); or inverse-time (constant, then as 1 / step), which needs no end. Default cosine, and inverse-time where the run has no stop.steps.',
      ),
    holdSteps: holdSteps
      .optional()
      .describe(
        'inverse-time: the step from which on the rate falls; default 150, and 300 in two bits without an end date.',
      ),
    decayShare: share.default(0.2).describe('wsd: share of the steps over which the rate decays.'),
    warmUpSteps: warmUpSteps
      .optional()
      .describe('Steps over which the rate rises to its top; default 20, in two bits 10, and half of the run at most.'),
    finalShare: share.default(0.05).describe('Floor of the schedule as a share of the peak rate.'),
    clipNorm: positive
      .optional()
      .describe(
        "Largest global gradient norm; default 1, and 10 with outer.strategy scaffold, where an island's own gradient is corrected after that.",
      ),
    microBatches: count(1_024)
      .default(1)
      .describe('Micro-batches of a batch (gradient accumulation): less memory, the same step.'),
    recompute: z
      .boolean()
      .default(false)
      .describe('Activation recomputation (gradient checkpointing): less memory, more time.'),
    dropout: z.number().min(0).max(0.9).default(0),
    labelSmoothing: z.number().min(0).max(0.9).default(0),
    differentialPrivacy: examplePrivacy
      .optional()
      .describe(
        "Islands train with noise (DP-SGD), so that the model says little about any single example: a table's row, an image, a document.",
      ),
    precision: z
      .enum(['float32', 'float16', 'bfloat16'])
      .default('float32')
      .describe(
        'What matrix products compute in; parameters stay float32. An island whose device lacks it cannot take part.',
      ),
  })
  .prefault({});

const USUAL_STEPS = 400;

const stopSchema = z
  .strictObject({
    steps: z
      .union([count(ENDLESS_STEPS), z.literal('endless')])
      .optional()
      .describe(
        `Inner steps of each island; the schedule ends there. endless: until another rule is met, or somebody stops it. Default ${USUAL_STEPS}, and endless where there is another rule.`,
      ),
    tokens: count(Number.MAX_SAFE_INTEGER).optional().describe('Stop once so many tokens were merged.'),
    loss: positive.optional().describe('Stop once the validation loss is at or below this.'),
    patience: count(1_000_000).optional().describe('Stop once so many validations in a row have found no lower loss.'),
    minutes: positive.optional().describe('Stop at the first merge after so many minutes of training.'),
  })
  .prefault({})
  .transform(({ steps, ...rules }) => {
    const isRuled = Object.values(rules).some((rule) => rule !== undefined);
    const most = steps ?? (isRuled ? 'endless' : USUAL_STEPS);
    return { steps: most === 'endless' ? ENDLESS_STEPS : most, ...rules };
  });

/** Of how often something is done. */
const ONE_BY_ONE =
  ', and no more often than a quarter of the islands were merged where they are merged one by one (`pull: due`).';

/** Merges from one validation, and from one checkpoint, to the next. */
export const USUAL_MERGES = { evaluation: 2, checkpoints: 5 } as const;

const everyMerges = (what: string, usual: number) =>
  count(1_000_000)
    .optional()
    .describe(
      `${what} after so many merges of the whole model${ONE_BY_ONE} Default ${usual}, and ${2 * usual} in the short rounds that the default rule has in two bits.`,
    );

const evaluationSchema = z.strictObject({
  everyMerges: everyMerges('Validate', USUAL_MERGES.evaluation),
  tokens: count(100_000_000).default(32_768).describe('Held-out tokens or examples to validate on.'),
});

const checkpointsSchema = z.strictObject({
  everyMerges: everyMerges('Save', USUAL_MERGES.checkpoints),
  keep: count(1_000).default(2),
});

const common = {
  name: z
    .string()
    .regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/, 'must be letters, digits, dots, dashes and underscores')
    .optional()
    .describe("Name of the run and of its folder under runs/; default is the file's name."),
  question: questionSchema.optional(),
  model: modelSchema,
  data: dataSchema,
  tokenizer: tokenizerSchema,
  inner: innerSchema,
  batch: count(65_536).default(8).describe('Sequences or examples in one step of one island.'),
  context: context
    .optional()
    .describe('Tokens that a language model sees at once; default 128, with model.base 256 or all that the base has.'),
  islands: count(10_000).default(4).describe('Number of islands; the data are cut into as many shards.'),
  stop: stopSchema,
  evaluation: evaluationSchema.prefault({}),
  checkpoints: checkpointsSchema.prefault({}),
  sample: z
    .strictObject({
      prompt: z
        .string()
        .min(1)
        .max(10_000)
        .optional()
        .describe('What the report lets the model continue; default: the first words of the held-out text.'),
      chat: z
        .boolean()
        .optional()
        .describe('Whether the prompt is a question in a conversation; default: whether the data are conversations.'),
      tokens: count(4_096).default(100),
      temperature: z.number().min(0).max(10).default(0.8),
    })
    .prefault({}),
  energy: z
    .strictObject({
      wattsPerCore: positive.max(10_000).default(10).describe('Assumed electric power of one busy core, in W.'),
      intensityGPerKWh: z
        .number()
        .min(0)
        .max(5_000)
        .default(475)
        .describe('Carbon intensity of the electricity; default: world average.'),
      location: z
        .string()
        .trim()
        .min(1)
        .max(200)
        .optional()
        .describe('Where the islands stand, as exactly as you like to tell, for the model card: "Freiburg, Germany".'),
      plan: z
        .strictObject({
          deadline: z.iso
            .datetime({ offset: true })
            .describe('When stop.tokens should be trained, like 2027-03-01T08:00:00Z or 2027-03-01T09:00:00+01:00.'),
          objective: z
            .enum(['carbon', 'cost'])
            .default('carbon')
            .describe('What power from the grid should have least of.'),
          trust: z
            .enum(['low', 'mid', 'high'])
            .default('mid')
            .describe("How much of the sun's forecast is counted on: the 10th percentile, the likeliest, the 90th."),
        })
        .optional()
        .describe('Plans when islands that may take power from the grid do so. Needs stop.tokens.'),
    })
    .prefault({}),
  market: marketSchema
    .optional()
    .describe('Which islands it rents: heliotrope train RUN.yaml --on market --budget CREDITS.'),
  seed: z
    .int()
    .min(0)
    .max(2 ** 32 - 1)
    .default(1),
};

/** Whose affair the data are follows from the model. */
function checkData(
  {
    model,
    data,
  }: { readonly model: z.output<typeof modelSchema>; readonly data?: z.output<typeof dataSchema> | undefined },
  context: z.RefinementCtx,
): void {
  const isNamed = data !== undefined && ('paths' in data || 'table' in data || 'images' in data);
  const refuse = (message: string): void => context.addIssue({ code: 'custom', path: ['data'], message });
  if (model.architecture === 'question') return;
  if (model.architecture !== 'external' && !isNamed) refuse('expected text, a table or images, received undefined');
  if (model.architecture === 'external' && isNamed)
    refuse('does not belong to model.architecture external, whose islands train on data of their own: leave it out');
}

/**
 * What of a job follows from its question: an island goes by it, so a coordinator must not say otherwise. Nobody sees the numbers of one site, and they are handed in once.
 */
function checkQuestion(
  {
    question,
    model,
    outer,
    stop,
  }: {
    readonly question?: z.output<typeof questionSchema> | undefined;
    readonly model: z.output<typeof modelSchema>;
    readonly outer: Pick<RunFile['outer'], 'secureAggregation' | 'differentialPrivacy'>;
    readonly stop: z.output<typeof stopSchema>;
  },
  context: z.RefinementCtx,
): void {
  const { secureAggregation: secure, differentialPrivacy } = outer;
  const isAsked = question !== undefined;
  const isRight = isAsked
    ? model.architecture === 'question' &&
      secure?.whole === true &&
      secure.minSites === question.minSites &&
      differentialPrivacy === undefined &&
      stop.steps === 1
    : model.architecture !== 'question' && secure?.whole === undefined;
  if (!isRight) context.addIssue({ code: 'custom', path: ['question'], message: 'does not fit the rest of the run' });
}

const fileOf = (names?: RuleNames) =>
  z.strictObject({ ...common, data: dataSchema.optional(), outer: outerSchemaOf(names) });
type FileSchema = ReturnType<typeof fileOf>;
export type RunFile = z.output<FileSchema>;

/** What trains a model, and says nothing of a question. */
const OF_TRAINING = [
  'model',
  'data',
  'tokenizer',
  'inner',
  'outer',
  'batch',
  'context',
  'stop',
  'evaluation',
  'sample',
] as const;

/** The run file of a coordinator that has these rules; without them, of whoever merges nothing. */
export function runFileSchemaOf(names?: RuleNames): FileSchema {
  const schema = fileOf(names);
  return schema.superRefine((file, context) => checkFile(file, schema.shape, context));
}

function checkFile(file: RunFile, fields: FileSchema['shape'], context: z.RefinementCtx): void {
  const isPrivate = file.outer.differentialPrivacy !== undefined || file.inner.differentialPrivacy !== undefined;
  if (isPrivate && isEndless(file.stop.steps))
    context.addIssue({
      code: 'custom',
      path: ['stop', 'steps'],
      message: 'has to be a number with differentialPrivacy: how much noise there is follows from it',
    });
  if (file.question === undefined) {
    if (file.model.architecture === 'question')
      context.addIssue({ code: 'custom', path: ['question'], message: 'is missing: it says what is asked' });
    if (file.outer.secureAggregation?.whole)
      context.addIssue({
        code: 'custom',
        path: ['outer', 'secureAggregation', 'whole'],
        message: 'belongs to a question: leave it out',
      });
    return checkData(file, context);
  }
  // What was left out has its default here.
  const given = OF_TRAINING.filter((key) => JSON.stringify(file[key]) !== JSON.stringify(fields[key].parse(undefined)));
  for (const key of given)
    context.addIssue({
      code: 'custom',
      path: [key],
      message: 'trains a model, and a question is asked in place of that: leave it out',
    });
}

/** A run file with every choice made: what `run.yaml` in a run's folder holds and what islands are told. */
export const jobSchema = z
  .strictObject({
    ...common,
    name: common.name.unwrap(),
    context,
    inner: innerSchema.unwrap().extend({
      optimizer,
      rate: positive.max(10),
      adamRate: positive.max(10),
      schedule: schedule.default('cosine'),
      warmUpSteps,
      holdSteps: holdSteps.default(150),
      muonMomentum: momentum.default(0.8),
      sgdMomentum: momentum.default(0.9),
      weightDecay: weightDecay.default(0.1),
      clipNorm: positive.default(1),
    }),
    evaluation: evaluationSchema
      .extend({ everyMerges: count(1_000_000).default(USUAL_MERGES.evaluation) })
      .prefault({}),
    checkpoints: checkpointsSchema
      .extend({ everyMerges: count(1_000_000).default(USUAL_MERGES.checkpoints) })
      .prefault({}),
    // Coordinators of earlier versions do not say.
    outer: z.strictObject({
      strategy,
      ...outerFields,
      innerStepsGrowth: outerFields.innerStepsGrowth.default(0),
      tailAverage: outerFields.tailAverage.default(0),
      exactOverlap: outerFields.exactOverlap.default(false),
      topology: outerFields.topology.default('star'),
      differentialPrivacy: resolvedPrivacy,
    }),
  })
  .superRefine(checkData)
  .superRefine(checkQuestion);
export type Job = z.output<typeof jobSchema>;
