import { z } from 'zod';
import { aliasesOf } from '../../../util/aliases.ts';
import { classifierSchema, PREDICTION_TASKS } from './classifier.ts';
import { count, positive } from './numbers.ts';

/** `base`: defined by `model.config`. `external`: defined by the islands' PyTorch code. `question`: no model. */
const ARCHITECTURES = ['llama', 'gpt2', 'mlp', 'cnn', 'base', 'external', 'question'] as const;

/** Size of a new language model whose run file sets none. */
export const DEFAULT_SIZE = { layers: 4, width: 128, heads: 4 } as const;

/** The `model` keys that each architecture accepts. */
const MODEL_KEYS: Readonly<Record<(typeof ARCHITECTURES)[number], readonly string[]>> = {
  llama: [
    'layers',
    'width',
    'heads',
    'keyValueHeads',
    'hiddenWidth',
    'tied',
    'ropeTheta',
    'normEpsilon',
    'base',
    'lora',
    'quantization',
    'task',
    'headOnly',
  ],
  gpt2: ['layers', 'width', 'heads', 'base', 'lora', 'quantization'],
  base: [
    'base',
    'lora',
    'quantization',
    'config',
    'tensors',
    'published',
    'baseSha256',
    'task',
    'headOnly',
    'classifier',
  ],
  mlp: ['hidden', 'task', 'personal'],
  cnn: ['stages', 'personal'],
  external: ['weights', 'unit', 'tokensPerStep'],
  question: [],
};

const standardKey = (key: string): string =>
  aliasesOf('run file')
    .find(({ old }) => old === `model.${key}`)
    ?.standard.replace('model.', '') ?? key;

/** A typical config.json has a few kilobytes. */
const MAX_CONFIG_CHARS = 65_536;

const moduleName = z.string().regex(/^\w+$/, 'must be the last component of a module name, such as q_proj');

export const MAX_TRAINABLE_TOKENS = 8_192;
const tokenId = z
  .int()
  .min(0)
  .max(2 ** 24);

const loraSchema = z.strictObject({
  rank: count(1_024).default(8).describe('Rank of each adapter matrix.'),
  alpha: positive
    .max(10_000)
    .default(16)
    .describe('LoRA scale: the output of each adapter is multiplied by alpha / rank.'),
  targets: z
    .union([z.literal('all-linear'), z.array(moduleName).min(1).max(32)])
    .optional()
    .describe(
      'Name suffixes of the modules to adapt, like target_modules in PEFT. A name that matches nothing is refused. Default: all-linear, every linear layer except the head, and the experts.',
    ),
  modulesToSave: z
    .array(moduleName)
    .max(32)
    .optional()
    .describe('Modules to train in full beside the adapters, like modules_to_save in PEFT. Tied weights stay tied.'),
  trainableTokens: z
    .array(z.union([z.string().min(1), tokenId]))
    .max(MAX_TRAINABLE_TOKENS)
    .optional()
    .describe(
      'Tokens, or their ids, whose rows in the embedding and the head are trained, like trainable_token_indices in PEFT. Tokens beyond the embedding are always trained. Default: new tokens, and the special tokens that the data use but the base model never learned.',
    ),
  expertRank: z
    .int()
    .min(0)
    .max(1_024)
    .optional()
    .describe(
      'Mixture-of-experts models: rank of the adapter of each routed expert; 0 keeps the experts frozen. Default: rank; if targets is omitted, lowered until the run trains at most 150 million parameters.',
    ),
  tokenRows: z
    .strictObject({
      modules: z.array(z.string().max(200)).min(1).max(2),
      ids: z
        .array(tokenId)
        .min(1)
        .max(MAX_TRAINABLE_TOKENS)
        .refine((ids) => ids.every((id, i) => i === 0 || id > ids[i - 1]!), 'must be in ascending order'),
      scale: positive.max(10_000),
    })
    .optional()
    .describe('The token rows that islands train, and the factor on their updates. Filled in automatically.'),
  experts: z
    .strictObject({ rank: count(1_024), targets: z.array(moduleName).min(1).max(4) })
    .optional()
    .describe('The stacked expert parameters that islands adapt, and their rank. Filled in automatically.'),
});

export const modelSchema = z
  .strictObject({
    architecture: z
      .enum(ARCHITECTURES)
      .default('llama')
      .describe(
        "Model architecture: llama (default) or gpt2 for text, mlp for tables (their default), mlp or cnn for images. Models are saved in the Hugging Face layout. With model.base, the architecture of the base model is used. external: any model, trained by the islands' own PyTorch loops on their own data; inner, batchSize, sequenceLength, tokenizer and sample then have no effect. question: no model; see `analytics`.",
      ),
    layers: count(128).optional().describe('Number of transformer blocks. Default: 4.'),
    width: count(16_384)
      .optional()
      .describe('Hidden size (width of the residual stream); must be divisible by heads. Default: 128.'),
    heads: count(256).optional().describe('Number of attention heads. Default: 4.'),
    keyValueHeads: count(256)
      .optional()
      .describe('Number of key and value heads (grouped-query attention). Default: heads.'),
    hiddenWidth: count(65_536).optional().describe('Intermediate size of the SwiGLU MLP. Default: 8/3 of hiddenSize.'),
    tied: z.boolean().optional().describe("Tie the output layer's weights to the input embedding. Default: true."),
    ropeTheta: positive
      .max(1e9)
      .optional()
      .describe('Base frequency of the rotary position embedding (RoPE). Default: 10,000.'),
    normEpsilon: positive.max(0.1).optional().describe('Epsilon of the RMSNorm layers. Default: 1e-5.'),
    hidden: z
      .array(count(65_536))
      .min(1)
      .max(64)
      .optional()
      .describe('mlp: widths of the hidden layers. Default: [128].'),
    task: z
      .enum([...PREDICTION_TASKS, 'auto'])
      .optional()
      .describe(
        'Prediction task of an mlp, or of a classifier on `base`. auto chooses regression if the target has fractions or more than ten distinct numbers; it is the default if architecture is omitted. Otherwise, by default, up to 256 distinct integers are treated as classes. multi-label needs `base`; auto then chooses it for lists, and for several columns of 0 and 1.',
      ),
    stages: z
      .array(count(4_096))
      .min(1)
      .max(8)
      .optional()
      .describe('cnn: number of channels in each stage. Default: [32, 64].'),
    personal: z
      .literal('head')
      .optional()
      .describe(
        "mlp, cnn: personalized federated learning. With head, each island trains its own last layer and never uploads it; `join` prints where the site's model is saved.",
      ),
    base: z
      .string()
      .min(1)
      .optional()
      .describe(
        'Pretrained model to fine-tune: a Hugging Face Hub model (OWNER/NAME), a folder in that layout, a PEFT adapter, or a run. Its dimensions and tokenizer are used.',
      ),
    lora: loraSchema.optional().describe('Train low-rank adapters (LoRA) and keep the base model frozen.'),
    headOnly: z
      .boolean()
      .optional()
      .describe(
        'A classifier on `base`: train only its head, and keep the backbone frozen. Default: true with differential privacy and default LoRA settings.',
      ),
    quantization: z
      .enum(['int8', 'nf4', 'none'])
      .optional()
      .describe(
        'With lora: int8 holds the frozen base in eight bits during training (QLoRA), which takes a quarter of the memory; nf4 holds it in four bits, and needs the PyTorch engine; none never quantizes. The saved model merges the adapter into the original base, unless the dequantized base validates clearly better. WebGPU islands do not quantize. Default: each island decides; on a CPU, the embedded engine uses int8 from 100 million parameters.',
      ),
    weights: z
      .string()
      .min(1)
      .optional()
      .describe(
        'external: initial weights, as a safetensors file, a folder in the Hugging Face layout or a Hub model; its config and tokenizer are kept. If omitted, the first island uploads the model.',
      ),
    unit: z
      .enum(['tokens', 'examples'])
      .optional()
      .describe('external: the unit in which islands count training data. Default: tokens.'),
    tokensPerStep: count(2 ** 30)
      .optional()
      .describe(
        'external: maximum tokens or examples per step of one island. Updates that claim more are excluded. Default: 16,777,216.',
      ),
    config: z
      .record(z.string().max(100), z.json())
      .refine((config) => JSON.stringify(config).length <= MAX_CONFIG_CHARS, 'is too long')
      .optional()
      .describe("The base model's config.json. Filled in automatically, so that islands can build the model."),
    tensors: z
      .record(z.string().max(4_096), z.array(count(2 ** 31)).max(8))
      .refine((tensors) => JSON.stringify(tensors).length <= MAX_CONFIG_CHARS, 'is too long')
      .optional()
      .describe('The tensor shapes of a base model that needs the PyTorch engine. Filled in automatically.'),
    classifier: classifierSchema.optional().describe('A pretrained classifier. Filled in automatically.'),
    published: z
      .strictObject({
        format: z.enum(['mxfp4', 'fp8', 'nf4', 'fp4']).describe('The format of the quantized weights.'),
        bytesPerWeight: z
          .number()
          .positive()
          .max(8)
          .describe("The mean over the layers' weights, in an island's memory."),
      })
      .optional()
      .describe(
        'With lora: a base that is published in four or eight bits, and that islands hold so. Filled in automatically.',
      ),
    baseSha256: z
      .string()
      .regex(/^[0-9a-f]{64}$/, 'must be 64 hexadecimal digits')
      .optional()
      .describe(
        'Checksum of the weights and configuration of `base`. A run refuses any other. Filled in automatically.',
      ),
  })
  .prefault({})
  .superRefine((model, context) => {
    for (const [key, value] of Object.entries(model)) {
      if (key === 'architecture' || value === undefined || MODEL_KEYS[model.architecture].includes(key)) continue;
      const message = `does not apply to ${model.architecture}, which accepts ${MODEL_KEYS[model.architecture].map(standardKey).join(', ')}`;
      context.addIssue({ code: 'custom', path: [key], message });
    }
    if (model.architecture === 'base' && model.base === undefined)
      context.addIssue({
        code: 'custom',
        path: ['architecture'],
        message: 'needs model.base, which defines the architecture',
      });
    const headKey =
      model.task === 'multi-label' || (model.architecture === 'llama' && model.task !== undefined)
        ? 'task'
        : model.architecture === 'llama' && model.headOnly !== undefined && 'headOnly';
    if (headKey !== false && model.base === undefined)
      context.addIssue({ code: 'custom', path: [headKey], message: 'needs model.base, the model that gets a head' });
    if (model.config !== undefined && model.base === undefined)
      context.addIssue({ code: 'custom', path: ['config'], message: 'needs model.base, the model that it describes' });
    if (model.lora !== undefined && model.base === undefined)
      context.addIssue({ code: 'custom', path: ['lora'], message: 'needs model.base, the weights that are adapted' });
    if ((model.quantization ?? 'none') !== 'none' && model.lora === undefined)
      context.addIssue({
        code: 'custom',
        path: ['quantization'],
        message: `${model.quantization} needs model.lora, which freezes the base`,
      });
  });
