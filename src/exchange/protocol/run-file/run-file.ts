import { z } from 'zod';
import { WORLD_AVERAGE_G_PER_KWH } from '../../../util/carbon.ts';
import { FORMATS } from '../../../util/stored-formats.ts';
import { dataSchema, tokenizerSchema } from './data.ts';
import { ENDLESS_STEPS, isEndless } from './endless.ts';
import { innerSchema, resolvedInnerSchema } from './inner.ts';
import { marketSchema } from './market.ts';
import { modelSchema } from './model.ts';
import { count, positive } from './numbers.ts';
import { outerFields, outerSchemaOf, type RuleNames, resolvedPrivacy, strategy } from './outer.ts';
import { publishSchema } from './publish.ts';
import { questionSchema } from './question.ts';
import { reportToSchema } from './report-to.ts';
import { rlSchema } from './rl.ts';
import { sweepSchema } from './sweep.ts';

/**
 * The run file: model, data, optimizers and stop conditions. These schemas are the TypeScript types, the validator and,
 * through `npm run schema`, the published JSON Schema.
 */

const context = z.int().min(2).max(65_536);

export const DEFAULT_STEPS = 400;
export const DEFAULT_ISLANDS = 4;
export const DEFAULT_EVALUATION_TOKENS = 32_768;

const stopSchema = z
  .strictObject({
    steps: z
      .union([count(ENDLESS_STEPS), z.literal('endless')])
      .optional()
      .describe(
        `Inner steps per island; also the length of the learning rate schedule. endless: run until another stop condition is met or the run is stopped. Default: from stop.epochs; without it ${DEFAULT_STEPS}, or endless if another condition is set.`,
      ),
    totalSteps: count(Number.MAX_SAFE_INTEGER)
      .optional()
      .describe(
        'Inner steps of all islands together, however many take part. stop.steps is then this number divided by `islands`, rounded up. To extend a run that has begun, raise its stop.steps. Default: from stop.epochs.',
      ),
    epochs: positive
      .max(1_000_000)
      .optional()
      .describe(
        'Passes over the training data, by all islands together. They are converted to steps when the run starts. Not for private data, which the host cannot count. Default for fine-tuning without another stop condition: 3, or as many as give 90 million tokens, but at least 1; 1 for streamed data (at most 10,000 steps).',
      ),
    tokens: count(Number.MAX_SAFE_INTEGER).optional().describe('Stop once this many tokens have been merged.'),
    loss: positive.optional().describe('Stop once the validation loss is at or below this value.'),
    patience: count(1_000_000)
      .optional()
      .describe('Early stopping: stop after this many consecutive validations without a lower loss.'),
    minutes: positive.optional().describe('Stop at the first merge after this many minutes of training.'),
    divergence: z
      .boolean()
      .optional()
      .describe(
        'Roll back after a sustained loss spike, and stop with the best saved model if it returns. false trains on regardless. Default: true.',
      ),
  })
  .prefault({})
  .transform(({ steps, ...rules }) => {
    const hasOtherCondition = Object.entries(rules).some(([key, rule]) => key !== 'divergence' && rule !== undefined);
    // A stored run that the user makes endless still has the total of its earlier length.
    if (steps === 'endless') delete rules.totalSteps;
    const maxSteps = steps ?? (hasOtherCondition ? 'endless' : DEFAULT_STEPS);
    return { steps: maxSteps === 'endless' ? ENDLESS_STEPS : maxSteps, ...rules };
  });

const ASYNC_INTERVAL_NOTE = 'With `pull: due`, the interval is at least a quarter of the number of islands.';

/** Default intervals of validation and checkpoints, in merges. */
export const DEFAULT_MERGE_INTERVALS = { evaluation: 2, checkpoints: 5 } as const;

const everyMerges = (what: string, defaultMerges: number, note = '') =>
  count(1_000_000)
    .optional()
    .describe(
      `${what} every this many merges of the whole model. ${ASYNC_INTERVAL_NOTE} Default: ${defaultMerges}; ${2 * defaultMerges} with the short rounds of the default 2-bit strategy; 10 with \`rl\`.${note}`,
    );

const everySteps = (what: string) =>
  positive
    .optional()
    .describe(
      `${what} every this many steps per island, or below 1, this fraction of the steps. With several islands, it is rounded to whole merges.`,
    );

export const DEFAULT_TIME_SHARES = { evaluation: 0.03, checkpoints: 0.01 } as const;

const maxTimeShare = (what: string, defaultShare: number) =>
  positive
    .max(1)
    .optional()
    .describe(
      `With \`outer.schedule: measured\`, the maximum fraction of the time spent on ${what}. The interval then grows as needed. Default: ${defaultShare}, unless everyMerges differs from its default.`,
    );

const evaluationSchema = z.strictObject({
  everyMerges: everyMerges(
    'Validate',
    DEFAULT_MERGE_INTERVALS.evaluation,
    ' A fine-tune validates about once per epoch, and more often on large data sets. Other runs lengthen the interval to stay within maxTimeShare.',
  ),
  everySteps: everySteps('Validate'),
  maxTimeShare: maxTimeShare('validation', DEFAULT_TIME_SHARES.evaluation),
  tokens: count(100_000_000)
    .default(DEFAULT_EVALUATION_TOKENS)
    .describe(
      'Number of held-out tokens or examples per validation. Default: 32,768, but a new language model validates on 64 sequences (at least 8,192 tokens) if that is less, and a fine-tune on whole records on all that it holds out.',
    ),
});

const checkpointsSchema = z.strictObject({
  everyMerges: everyMerges('Save a checkpoint', DEFAULT_MERGE_INTERVALS.checkpoints),
  everySteps: everySteps('Save a checkpoint'),
  maxTimeShare: maxTimeShare('checkpoints', DEFAULT_TIME_SHARES.checkpoints),
  keep: count(1_000).default(2).describe('Number of most recent checkpoints to keep.'),
  keepBest: z
    .boolean()
    .optional()
    .describe(
      'Make the trained model with the lowest validation loss the result, instead of the last one. On text, it must win by more than the noise of the validation data. Default: true, except with private data, differential privacy, reinforcement learning or your own loop. Unless it is false, a served run also delivers its best model if the host or all evaluators find the last one worse.',
    ),
});

const taskSchema = z.strictObject({
  file: z
    .string()
    .min(1)
    .describe('An lm-eval task in YAML with local data, or a JSON Lines, CSV, xlsx or Parquet file.'),
  limit: count(100_000_000).optional().describe('Score only this many items, from the start. Default: all.'),
  fewshot: z.int().min(0).max(1_000).optional().describe("Solved examples before each item. Default: the task's."),
  chat: z.boolean().optional().describe("Format prompts with the model's chat template."),
  dataRoots: z
    .array(z.string())
    .optional()
    .describe('The only folders that the task may read. A host sets this for a submitted run.'),
});

export const DEFAULT_DPO_BETA = 0.1;

const dpoSchema = z.strictObject({
  beta: positive
    .max(100)
    .default(DEFAULT_DPO_BETA)
    .describe('Strength β of the KL penalty. Higher values keep the model closer to model.base.'),
});

const common = {
  name: z
    .string()
    .regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/, 'must be letters, digits, dots, dashes and underscores')
    .optional()
    .describe("Name of the run and of its folder under runs/. Default: the run file's name."),
  question: questionSchema.optional(),
  model: modelSchema.describe('The model to train.'),
  data: dataSchema,
  rl: rlSchema.optional().describe('Reinforcement learning with GRPO. `data` then holds prompts and answers.'),
  dpo: dpoSchema
    .optional()
    .describe('Direct preference optimization (DPO). It is used whenever the records have `chosen` and `rejected`.'),
  tokenizer: tokenizerSchema,
  inner: innerSchema.describe('The inner optimizer, which each island runs locally between merges.'),
  batch: count(65_536)
    .default(8)
    .describe(
      'Batch size per island and step, in sequences or examples. Default: 8; 16 for a pretrained classifier; 32, 128 or 256 for a table, by its rows; 4 × rl.groupSize with `rl`.',
    ),
  context: context
    .optional()
    .describe(
      "Sequence length of a language model, in tokens. Default: 128. With model.base, it follows from the lengths of the records, and is 256 for packed text; never more than the base model's maximum. A text classifier reads up to 512.",
    ),
  islands: count(10_000)
    .default(DEFAULT_ISLANDS)
    .describe(
      'Number of islands that the run is planned for, and waits for at its start. Default: 4; 1 with `serve`, so that the run starts with the first machine and later ones share its steps; one per device for a fine-tune on this machine; 2 for a table without private data or secure aggregation; rl.learners + 2 with `rl`.',
    ),
  stop: stopSchema.describe('Stop conditions. The run ends when the first one is met.'),
  evaluation: evaluationSchema.prefault({}).describe('Validation on held-out data during the run.'),
  tasks: z
    .array(
      z.union([
        z
          .string()
          .min(1)
          .transform((file): z.output<typeof taskSchema> => ({ file })),
        taskSchema,
      ]),
    )
    .max(100)
    .optional()
    .describe('Task files on which the host scores the initial and the trained language model when the run finishes.'),
  checkpoints: checkpointsSchema.prefault({}).describe('Checkpoints from which the run can resume.'),
  reportTo: reportToSchema.optional(),
  publish: publishSchema.optional(),
  sample: z
    .strictObject({
      prompt: z
        .string()
        .min(1)
        .max(10_000)
        .optional()
        .describe('Prompt for the sample in the report. Default: a held-out prompt, or the first words of a text.'),
      chat: z
        .boolean()
        .optional()
        .describe('Format the prompt as a user message in a chat. Default: true if the data are conversations.'),
      tokens: count(4_096)
        .default(100)
        .describe('Number of tokens to generate. Default: 100; with `rl`, rl.maxTokens, up to 256.'),
      temperature: z.number().min(0).max(10).default(0.8).describe('Sampling temperature; 0 is greedy decoding.'),
    })
    .prefault({})
    .describe('The text sample that is generated for the report.'),
  energy: z
    .strictObject({
      wattsPerCore: positive.max(10_000).default(10).describe('Assumed power draw of one busy CPU core, in W.'),
      intensityGPerKWh: z
        .number()
        .min(0)
        .max(5_000)
        .default(WORLD_AVERAGE_G_PER_KWH)
        .describe('Assumed carbon intensity of the electricity, in gCO2e/kWh. The default is the world average.'),
      location: z
        .string()
        .trim()
        .min(1)
        .max(200)
        .optional()
        .describe('Location of the islands for the model card, as free text, such as "Freiburg, Germany".'),
      plan: z
        .strictObject({
          deadline: z.iso
            .datetime({ offset: true, error: 'needs seconds and a time zone, such as 2027-03-01T08:00:00Z' })
            .describe(
              'Time by which stop.tokens should be trained, such as 2027-03-01T08:00:00Z or 2027-03-01T09:00:00+01:00.',
            ),
          objective: z
            .enum(['carbon', 'cost'])
            .default('carbon')
            .describe('What the plan minimizes for grid power: carbon emissions or cost.'),
          trust: z
            .enum(['low', 'mid', 'high'])
            .default('mid')
            .describe(
              'Solar forecast to plan with: low (10th percentile), mid (most likely) or high (90th percentile).',
            ),
        })
        .optional()
        .describe("Schedule the islands' use of grid power to meet a deadline. Needs stop.tokens."),
    })
    .prefault({})
    .describe('Energy accounting and planning.'),
  market: marketSchema
    .optional()
    .describe('Requirements for rented islands, used by `heliotrope train RUN.yaml --on market --budget CREDITS`.'),
  seed: z
    .int()
    .min(0)
    .max(2 ** 32 - 1)
    .default(1)
    .describe('Random seed for weight initialization and data order.'),
};

/** Built-in architectures need `data`; external models must not have it. */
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
    refuse('does not apply to model.architecture external, where islands load their own data: remove it');
}

/** Checks that a job fits its `question`. Islands rely on each site uploading once, under secure aggregation. */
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
  const hasQuestion = question !== undefined;
  const isConsistent = hasQuestion
    ? model.architecture === 'question' &&
      secure?.whole === true &&
      secure.minSites === question.minSites &&
      differentialPrivacy === undefined &&
      stop.steps === 1
    : model.architecture !== 'question' && secure?.whole === undefined;
  if (!isConsistent)
    context.addIssue({ code: 'custom', path: ['question'], message: 'conflicts with the other settings of the run' });
}

const modelOrBase = z
  .union([
    modelSchema,
    z
      .string()
      .min(1)
      .transform((base) => modelSchema.parse({ base, lora: {} })),
  ])
  .prefault({})
  .describe('The model to train. A name or a folder alone is fine-tuned with LoRA: `{ base: NAME, lora: {} }`.');

const fileOf = (names?: RuleNames) =>
  z.strictObject({
    format: z
      .literal(FORMATS.runFile)
      .optional()
      .describe('Written by Heliotrope into a file with all settings resolved. Features that it omits stay off.'),
    ...common,
    model: modelOrBase,
    data: dataSchema.optional(),
    outer: outerSchemaOf(names),
    sweep: sweepSchema.optional(),
  });
type FileSchema = ReturnType<typeof fileOf>;
export type RunFile = z.output<FileSchema>;

/** Whether a file has all the settings of its run. Features that it does not name stay off. */
export const isResolved = ({ format }: Pick<RunFile, 'format'>): boolean => format !== undefined;

/** Keys that apply only to training, and conflict with `question`. */
const TRAINING_KEYS = [
  'model',
  'data',
  'rl',
  'dpo',
  'tokenizer',
  'inner',
  'outer',
  'batch',
  'context',
  'stop',
  'evaluation',
  'tasks',
  'sample',
] as const;

/** The run-file schema. Without `names`, any averaging rule and outer optimizer name is accepted. */
export function runFileSchemaOf(names?: RuleNames): FileSchema {
  const schema = fileOf(names);
  return schema.superRefine((file, context) => checkFile(file, schema.shape, context));
}

function checkFile(file: RunFile, fields: FileSchema['shape'], context: z.RefinementCtx): void {
  const isPrivate = file.outer.differentialPrivacy !== undefined || file.inner.differentialPrivacy !== undefined;
  if (isPrivate && isEndless(file.stop.steps) && file.stop.epochs === undefined)
    context.addIssue({
      code: 'custom',
      path: ['stop', 'steps'],
      message: 'must be a number with differentialPrivacy, because the noise level depends on it',
    });
  if (file.question === undefined) {
    if (file.model.architecture === 'question')
      context.addIssue({ code: 'custom', path: ['question'], message: 'is required with model.architecture question' });
    if (file.outer.secureAggregation?.whole)
      context.addIssue({
        code: 'custom',
        path: ['outer', 'secureAggregation', 'whole'],
        message: 'applies only with `analytics`: remove it',
      });
    const hasText = file.data !== undefined && 'paths' in file.data;
    if (file.tasks !== undefined && (file.model.architecture === 'external' || (file.data !== undefined && !hasText)))
      context.addIssue({
        code: 'custom',
        path: ['tasks'],
        message: 'applies only to built-in language models: remove it',
      });
    checkFineTuning(file, context);
    return checkData(file, context);
  }
  // Omitted keys have their default values by now.
  const given = TRAINING_KEYS.filter(
    (key) => JSON.stringify(file[key]) !== JSON.stringify(fields[key].parse(undefined)),
  );
  for (const key of given)
    context.addIssue({
      code: 'custom',
      path: [key],
      message: 'applies only to training and cannot be combined with `analytics`: remove it',
    });
}

function checkFineTuning(
  { islands, model, data, rl, dpo, stop, evaluation, checkpoints }: RunFile,
  context: z.RefinementCtx,
): void {
  const refuse = (path: string[], message: string): void => context.addIssue({ code: 'custom', path, message });
  // With `rl`, everyMerges has its default by now.
  for (const [section, { everySteps, everyMerges, maxTimeShare }] of Object.entries({ evaluation, checkpoints }))
    if (everySteps !== undefined && rl === undefined && (everyMerges ?? maxTimeShare) !== undefined)
      refuse([section, 'everySteps'], 'cannot be combined with everyMerges or maxTimeShare: keep one of them');
  if (stop.epochs !== undefined && (data?.private === true || model.architecture === 'external'))
    refuse(
      ['stop', 'epochs'],
      'needs the size of the data, which only the islands have: use stop.steps or stop.tokens',
    );
  if (stop.totalSteps !== undefined && (data?.private === true || model.architecture === 'external'))
    refuse(['stop', 'totalSteps'], 'needs data that the host can assign to any island: use stop.steps or stop.tokens');
  if (isEndless(Math.ceil((stop.totalSteps ?? 0) / islands)))
    refuse(['stop', 'totalSteps'], `must be below ${ENDLESS_STEPS} per island: lower it, or use \`steps: endless\``);
  for (const key of ['text', 'image'])
    if (data !== undefined && Object.hasOwn(data, key) && model.base === undefined)
      refuse(['data', key], 'needs model.base, a pretrained model that reads that column');
  if (dpo !== undefined && model.base === undefined) refuse(['dpo'], 'needs model.base, the reference model');
  if (dpo !== undefined && rl !== undefined) refuse(['dpo'], 'cannot be combined with `rl`: remove one of them');
  if (checkpoints.keepBest === true && rl !== undefined)
    refuse(['checkpoints', 'keepBest'], 'needs a validation loss, which reinforcement learning lacks: remove it');
  if (checkpoints.keepBest === true && model.personal !== undefined)
    refuse(
      ['checkpoints', 'keepBest'],
      'cannot restore the layers that model.personal leaves on the islands: remove it',
    );
}

const byKey = z.record(z.string(), z.unknown());

/** A run file with all defaults resolved. It is saved as `run.yaml` in the run's folder and sent to islands. */
export const jobSchema = z
  .strictObject({
    ...common,
    name: common.name.unwrap(),
    context,
    inner: resolvedInnerSchema,
    evaluation: evaluationSchema
      .extend({ everyMerges: count(1_000_000).default(DEFAULT_MERGE_INTERVALS.evaluation) })
      .prefault({}),
    checkpoints: checkpointsSchema
      .extend({ everyMerges: count(1_000_000).default(DEFAULT_MERGE_INTERVALS.checkpoints) })
      .prefault({}),
    /** Marks a job whose model and data are yet to be read (config/draft.ts). Never stored or sent. */
    draft: z.strictObject({ written: byKey, resolved: byKey, awaitsData: z.boolean() }).optional(),
    // Coordinators of earlier versions omit the keys that have defaults here.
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
