/** The `inner` section of a run file: the optimizer that each island runs between merges. */
import { z } from 'zod';
import { ENDLESS_STEPS } from './endless.ts';
import { count, positive, share } from './numbers.ts';

/** `inner.differentialPrivacy`: example-level privacy with DP-SGD. */
const examplePrivacy = z.strictObject({
  epsilon: positive
    .max(1_000)
    .describe(
      'Example-level privacy budget ε over all steps of an island. The island stops training before exceeding it.',
    ),
  delta: positive
    .lt(1)
    .default(1e-5)
    .describe('Failure probability δ of the (ε, δ) privacy guarantee. Choose it well below 1 / (examples per island).'),
  clip: positive
    .max(1e6)
    .default(1)
    .describe(
      'Maximum L2 norm of each per-example gradient. Larger gradients are scaled down to it. Replaces clipNorm.',
    ),
  noise: positive
    .min(0.2)
    .max(1e5)
    .optional()
    .describe(
      "Noise multiplier z: the standard deviation of the noise per step, divided by `clip`. Default: the smallest value for which the island's ε lasts for the whole run.",
    ),
});

const optimizer = z.enum(['muon', 'adamw', 'sgd']);
const schedule = z.enum(['cosine', 'constant', 'wsd', 'inverse-time']);

const betas = z.tuple([z.number().min(0).lt(1), z.number().min(0).lt(1)]);
const holdSteps = count(ENDLESS_STEPS);
const warmUpSteps = z.int().min(0).max(1_000_000);

export const DEFAULT_WEIGHT_DECAY = 0.1;
export const DEFAULT_MUON_MOMENTUM = 0.8;
const groupDecay = (group: string) =>
  z.number().min(0).max(10).default(0).describe(`Weight decay of ${group}. Default: 0 if the mapping omits it.`);
const weightDecay = z.union([
  z.number().min(0).max(10),
  z.strictObject({
    matrix: groupDecay('weight matrices'),
    embedding: groupDecay('embeddings'),
    kernel: groupDecay('convolution kernels'),
    vector: groupDecay('biases and normalization weights'),
  }),
]);
const momentum = z.number().min(0).lt(1);

export const innerSchema = z
  .strictObject({
    optimizer: optimizer
      .optional()
      .describe(
        'Inner optimizer. muon (default) uses Muon for the matrices of the blocks and AdamW for the rest. The default is adamw for tables (except with DP-SGD), `rl`, full fine-tuning, DPO, model.lora.modulesToSave, and LoRA above a width of 2,048. With plain LoRA, images or a new model, inner.learningRate selects it instead: adamw up to 0.001 (without a base, below 0.004), and muon above. It is sgd with outer.strategy scaffold. With model.architecture external, name the optimizer that the islands use (default: adamw), because the outer defaults depend on it.',
      ),
    rate: positive
      .max(10)
      .optional()
      .describe(
        'Peak learning rate. Default: depends on the optimizer, the model and the data; see "Default learning rates" in the run file reference.',
      ),
    adamRate: positive
      .max(10)
      .optional()
      .describe(
        "With Muon: AdamW's peak learning rate for embeddings, biases and norms. Default: 0.8 times Muon's rate, or 0.4 × ∛islands times (counting at most 8) for a new model with untied embeddings and the default outer settings; with 2-bit updates, 3.2 / width if that is larger, up to 0.05. With model.lora.modulesToSave, the default learning rate of adamw.",
      ),
    muonMomentum: momentum
      .optional()
      .describe(
        'Nesterov momentum of Muon. Default: 0.8, or 0.7 with 2-bit updates and rounds of fewer than 10 steps. Small batches need less than the 0.95 used for large ones.',
      ),
    slowMomentum: z
      .strictObject({
        halfLifeSteps: count(100_000)
          .default(35)
          .describe('Half-life of the slow momentum, in steps. It should span several rounds.'),
        share: positive
          .lt(1)
          .default(0.3)
          .describe('Weight of the slow momentum in the mix that Muon orthogonalizes; the fast momentum has the rest.'),
      })
      .optional()
      .describe('Add a second, slow momentum to Muon (MT-DAO). It needs 4 bytes of memory per matrix parameter.'),
    newtonSchulzSteps: count(20)
      .default(3)
      .describe('Newton–Schulz iterations with which Muon orthogonalizes an update.'),
    betas: betas
      .optional()
      .describe(
        'AdamW decay rates [β₁, β₂] of the first and second moments. Default [0.9, 0.95]; for a new language model with Muon and the default outer settings, β₂ is 0.95^(1/islands), at most 0.995. With `rl`, β₂ is 0.999.',
      ),
    epsilon: positive.default(1e-8).describe('AdamW epsilon, added to the denominator of the update.'),
    sgdMomentum: momentum
      .optional()
      .describe('Nesterov momentum of SGD; default 0.9, and 0 with outer.strategy scaffold.'),
    weightDecay: weightDecay
      .optional()
      .describe(
        'Decoupled weight decay: one value for all parameters except biases and norms, or one per parameter group. Default: 0.1; 0 with sgd or `rl`; for a table, it follows from the rows. LoRA with Muon and the default outer step divides it by islands^0.65, counting at most 8 islands, unless the run is private. A new language model with Muon and the default outer settings decays matrices only: by 0.025, or by 0.05 with one island or 2-bit updates (0.025 with 2-bit updates and no step limit).',
      ),
    schedule: schedule
      .optional()
      .describe(
        'Learning rate schedule after the warm-up: cosine; constant; wsd (constant, then linear decay); or inverse-time (constant, then proportional to 1 / step). Default: cosine; inverse-time without a step limit; constant with `rl`.',
      ),
    holdSteps: holdSteps
      .optional()
      .describe(
        'inverse-time: the step at which the learning rate starts to decay. Default: 150, or 300 with 2-bit updates and no step limit.',
      ),
    decayShare: share.default(0.2).describe('wsd: fraction of the steps over which the learning rate decays.'),
    warmUpSteps: z
      .number()
      .min(0)
      .max(1_000_000)
      .refine((value) => value < 1 || Number.isInteger(value), 'must be a whole number, or a fraction below 1')
      .optional()
      .describe(
        'Steps of learning rate warm-up, or below 1, a fraction of the steps. Default: 20, or 10 with 2-bit updates; at most half of the run, or a tenth of a fine-tune; 0 with `rl`.',
      ),
    finalShare: share.default(0.05).describe('Minimum learning rate of the schedule, as a fraction of the peak.'),
    zeroBased: z
      .boolean()
      .optional()
      .describe(
        'Count the steps of the schedule from 0, as transformers does, so that the last step is above the minimum. It adjusts warmupSteps, decayRatio and minLrRatio. The linear decay is then exact; the warm-up and cosine differ by less than one step.',
      ),
    clipNorm: positive
      .optional()
      .describe(
        'Maximum global gradient norm. Default: 1, or 10 with outer.strategy scaffold, which corrects the gradient after clipping.',
      ),
    microBatches: count(1_024)
      .default(1)
      .describe('Number of micro-batches per batch (gradient accumulation). More use less memory for the same step.'),
    recompute: z
      .boolean()
      .default(false)
      .describe('Recompute activations in the backward pass (gradient checkpointing). Saves memory and costs time.'),
    dropout: z
      .number()
      .min(0)
      .max(0.9)
      .default(0)
      .describe('Dropout probability. Default: 0; for a table, 0.3 or 0.05, by its task and rows.'),
    labelSmoothing: z
      .number()
      .min(0)
      .max(0.9)
      .default(0)
      .describe('Label smoothing of the cross-entropy loss, from 0 to 0.9.'),
    differentialPrivacy: examplePrivacy
      .optional()
      .describe(
        'Train with DP-SGD, so that the model reveals little about any one example (table row, image or document).',
      ),
    precision: z
      .enum(['float32', 'float16', 'bfloat16'])
      .default('float32')
      .describe(
        'Preferred precision of matrix multiplications; parameters stay in float32. An island whose device lacks it uses float32. With float32, an island that trains in PyTorch may choose bfloat16 or TF32.',
      ),
    eightBitProducts: z
      .boolean()
      .optional()
      .describe(
        'With LoRA, let a GPU multiply by the frozen base in int8 or FP8 if that is faster. This can raise the loss. Default: false.',
      ),
  })
  .prefault({});

/** With all defaults resolved. */
export const resolvedInnerSchema = innerSchema.unwrap().extend({
  optimizer,
  rate: positive.max(10),
  adamRate: positive.max(10),
  schedule: schedule.default('cosine'),
  warmUpSteps,
  holdSteps: holdSteps.default(150),
  muonMomentum: momentum.default(DEFAULT_MUON_MOMENTUM),
  betas: betas.default([0.9, 0.95]),
  sgdMomentum: momentum.default(0.9),
  weightDecay: weightDecay.default(DEFAULT_WEIGHT_DECAY),
  clipNorm: positive.default(1),
});
