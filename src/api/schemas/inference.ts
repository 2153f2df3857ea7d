import { z } from 'zod';
import { count, known } from './fields.ts';

/** Trying and downloading a run's model. */

export const DOWNLOAD_FORMATS = ['hf', 'gguf', 'gguf-q8_0', 'onnx', 'peft'] as const;
export type DownloadFormat = (typeof DOWNLOAD_FORMATS)[number];
/** The files that accompany a single file: the Modelfile of a GGUF download, and the tokenizer of an ONNX download. */
export const COMPANION_FORMATS = ['modelfile', 'tokenizer'] as const;
export type CompanionFormat = (typeof COMPANION_FORMATS)[number];

const MAX_TEXT_CHARS = 16_000;
export const MAX_MESSAGES = 100;
export const MAX_NEW_TOKENS = 1_024;
const MAX_CELL_CHARS = 1_000;
/** In base64, with room for the JSON around it in a request body. */
const MAX_IMAGE_CHARS = 250_000;

const columnSchema = z.object({
  name: z.string(),
  kind: z.enum(['number', 'date', 'time', 'category', 'text']),
  /** The categories that the model knows. Empty for other kinds. */
  values: z.array(z.string()),
  /** The mean of the training rows, for a plain number. */
  mean: known,
});
export type InputColumn = z.output<typeof columnSchema>;

/** GET /v1/runs/{run}/inference. */
export const inferenceSchema = z.object({
  /** The model's input. Null if the host cannot run it: an external or partial model, or a run without one. */
  input: z
    .discriminatedUnion('kind', [
      z.object({
        kind: z.enum(['text', 'chat']),
        /** The run's sample prompt. */
        prompt: z.string(),
        /** Whether `base` is a pretrained model. Otherwise it has the run's initial random weights. */
        isPretrained: z.boolean(),
      }),
      z.object({ kind: z.literal('table'), columns: z.array(columnSchema) }),
      z.object({ kind: z.literal('images') }),
    ])
    .nullable(),
  /** The weights that `trained` means now: the newest checkpoint or the final model. Null before the first. */
  trained: z.object({ checkpoint: z.string(), runStep: count }).nullable(),
  /** The formats of the final model, at /v1/runs/{run}/checkpoints/final/{format}. Empty while the run trains. */
  formats: z.array(z.enum(DOWNLOAD_FORMATS)),
});
export type Inference = z.output<typeof inferenceSchema>;

const text = z.string().max(MAX_TEXT_CHARS);
const messageSchema = z.strictObject({ role: z.enum(['system', 'user', 'assistant']), content: text });
export type ChatMessage = z.output<typeof messageSchema>;

/** POST /v1/runs/{run}/generate: either `prompt`, a text to continue, or `messages`, a conversation to answer. */
export const generationSchema = z
  .strictObject({
    model: z.enum(['trained', 'base']).default('trained'),
    prompt: text.optional(),
    messages: z.array(messageSchema).min(1).max(MAX_MESSAGES).optional(),
    maxTokens: z.int().min(1).max(MAX_NEW_TOKENS).default(128),
    temperature: z.number().min(0).max(10).default(0.8),
    seed: z.uint32().default(1),
  })
  .refine(({ prompt, messages }) => (prompt === undefined) !== (messages === undefined), 'Send `prompt` or `messages`.')
  .refine(({ messages }) => (messages?.at(-1)?.role ?? 'user') === 'user', "The last message must be the user's.");
export type Generation = z.output<typeof generationSchema>;

/** One line of the response, in newline-delimited JSON. The last line is `done` or `error`. */
export const generationEventSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('status'), status: z.enum(['queued', 'loading', 'generating']) }),
  z.object({ kind: z.literal('text'), text: z.string() }),
  z.object({ kind: z.literal('notice'), notice: z.string() }),
  /** `runStep` is the step of the weights that answered: 0 for the base model. */
  z.object({ kind: z.literal('done'), runStep: count }),
  z.object({ kind: z.literal('error'), code: z.string(), detail: z.string(), remedy: z.string() }),
]);
export type GenerationEvent = z.output<typeof generationEventSchema>;

const cell = z.string().max(MAX_CELL_CHARS);

/** Reduces an invalid row to its first invalid cell, because Zod would take long to describe thousands. */
function firstInvalidCell(row: unknown): unknown {
  if (typeof row !== 'object' || row === null || Array.isArray(row)) return row;
  const cells = row as Readonly<Record<string, unknown>>;
  const column = Object.keys(cells).find((each) => !cell.safeParse(cells[each]).success);
  return column === undefined ? row : { [column]: cells[column] };
}

/** POST /v1/runs/{run}/predict: a table row by column name, or a PNG or JPEG file in base64. */
export const exampleSchema = z.union([
  z.strictObject({ row: z.preprocess(firstInvalidCell, z.record(cell, cell)) }),
  z.strictObject({ image: z.base64().min(1).max(MAX_IMAGE_CHARS) }),
]);
export type Example = z.output<typeof exampleSchema>;

export const predictionSchema = z.object({
  runStep: count,
  /** The predicted class, number or date for each target. */
  values: z.array(z.object({ target: z.string(), value: z.union([z.string(), z.number()]).nullable() })),
  /** Most likely first. Empty for regression. */
  probabilities: z.array(z.object({ class: z.string(), probability: z.number() })),
  /** Values that are missing, unknown to the model, or far from its training data. */
  warning: z.string().nullable(),
});
export type Prediction = z.output<typeof predictionSchema>;

/** POST /v1/runs/{run}/predict-table: the body is a table file, in any format that `heliotrope predict` reads. */
export const tablePredictionSchema = z.object({
  runStep: count,
  /** All rows, those with a prediction, and those with a warning. */
  rows: count,
  predicted: count,
  warned: count,
  /** Notices about values that were skipped, imputed or guessed. */
  notices: z.array(z.string()),
  /** The first rows as plain text, with the added columns first. */
  preview: z.object({ columns: z.array(z.string()), rows: z.array(z.array(z.string())) }),
  /** The CSV text that `heliotrope predict` writes. */
  csv: z.string(),
});
export type TablePrediction = z.output<typeof tablePredictionSchema>;
