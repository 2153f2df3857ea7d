import { z } from 'zod';
import { orderRequirementsSchema } from '../../market/core/model/terms.ts';

/** Requests and responses of the routes behind the New run page. */

const count = z.number().min(0);
const hostPath = z.string().min(1).max(4_096);

export const uploadLimitsSchema = z.object({ fileBytes: count, totalBytes: count, files: count });
export type UploadLimits = z.output<typeof uploadLimitsSchema>;

const dataEntrySchema = z.object({
  /** The data folder that contains the entry. */
  folder: z.string(),
  name: z.string(),
  /** `model` is a folder in the Hugging Face layout. */
  kind: z.enum(['file', 'folder', 'model']),
  /** Null for a folder. */
  bytes: count.nullable(),
  /** Absent for a folder. */
  modifiedAtS: count.optional(),
  /** For a tenant's upload: the size of the file, or of all files in the folder. */
  totalBytes: count.optional(),
  /** For a tenant's upload: the jobs that read it or have read it, newest first. */
  jobs: z.array(z.object({ id: z.string(), name: z.string() })).optional(),
});
export type DataEntry = z.output<typeof dataEntrySchema>;

/** GET /v1/files: the top level of the host's data folders. */
export const dataListSchema = z.object({
  entries: z.array(dataEntrySchema),
  /** Null if the host accepts no uploads. */
  uploads: z
    .object({
      folder: z.string(),
      usedBytes: count,
      limits: uploadLimitsSchema,
      /** The paths of uploads that can be resumed. Their parts count as used. */
      incomplete: z.array(z.string()).optional(),
    })
    .nullable(),
});
export type DataList = z.output<typeof dataListSchema>;

const byteCount = z.coerce.number().int().min(0);

/** The query of PUT /v1/files/parts. `bytes` and `sha256` describe the whole file. */
export const uploadPartSchema = z.object({
  path: z.string().min(1).max(1_024),
  bytes: byteCount,
  sha256: z.string().regex(/^[0-9a-f]{64}$/, 'must be 64 lowercase hexadecimal digits'),
  offset: byteCount,
});
export type UploadPart = z.output<typeof uploadPartSchema>;
export const uploadProgressSchema = z.object({ receivedBytes: count, isComplete: z.boolean() });

/** POST /v1/drafts. Omitted settings are chosen to suit the data. */
export const draftRequestSchema = z.strictObject({
  name: z
    .string()
    .regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/, 'use up to 64 letters, digits, dots, hyphens or underscores'),
  data: z.strictObject({ folder: hostPath, name: hostPath }),
  /** For text and conversations: a Hub model or a folder to fine-tune. If omitted, a new model is trained. */
  base: hostPath.optional(),
  /** The bases of a classifier, by what the data turn out to be. Images without one train a new model. */
  classifier: z.strictObject({ text: hostPath.optional(), images: hostPath.optional() }).optional(),
  /** With a base: whether to train LoRA adapters instead of all weights. */
  lora: z.boolean().default(true),
  /** The size of a new language model. */
  size: z.enum(['small', 'medium', 'large']).default('small'),
  /** For a table: the column to predict. */
  target: z.string().min(1).max(1_000).optional(),
  /** Whether the host trains the run itself. A fine-tune then gets one island per device. */
  isLocal: z.boolean().optional(),
  /** The run file's `market.restrictTo`. */
  restrictTo: z.string().optional(),
  /** The run file's `market.allowUnverified`. */
  allowUnverified: z.boolean().optional(),
  // The run file's schema checks the ranges, and reports them with its own messages.
  islands: z.number().optional(),
  epochs: z.number().optional(),
  /** Per island. */
  steps: z.number().optional(),
  /** The steps of all islands together. */
  totalSteps: z.number().optional(),
  batch: z.number().optional(),
  context: z.number().optional(),
  learningRate: z.number().optional(),
});
export type DraftRequest = z.output<typeof draftRequestSchema>;

export const draftSchema = z.object({
  kind: z.enum(['text', 'conversations', 'table', 'images']),
  /** Set if a pretrained classifier can learn from the data: what it would read. */
  classifier: z.enum(['text', 'images']).optional(),
  /** The run file's YAML text, and the base of its relative paths. */
  file: z.string(),
  from: z.string(),
  /** Files and fields that are not used. */
  notices: z.array(z.string()),
});
export type Draft = z.output<typeof draftSchema>;

const documentSchema = z.object({
  /** `masked` tokens are inputs only. `truncated` tokens exceed the context, and are never read. */
  tokens: z.array(
    z.object({ text: z.string(), role: z.enum(['trained', 'masked', 'truncated']), isSpecial: z.boolean() }),
  ),
  /** Whether the document continues after these tokens. */
  hasMore: z.boolean(),
});
export type PreviewDocument = z.output<typeof documentSchema>;

const sampleSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.enum(['text', 'conversations']), documents: z.array(documentSchema) }),
  z.object({
    kind: z.literal('table'),
    columns: z.array(
      z.object({
        name: z.string(),
        role: z.enum(['feature', 'target', 'ignored']),
        description: z.string(),
        missing: count,
        examples: z.array(z.string()),
      }),
    ),
  }),
  z.object({
    kind: z.literal('images'),
    /** The size to which the images are resized. */
    width: count,
    height: count,
    channels: count,
    /** Each class's first images as the model receives them: RGBA bytes in base64, subsampled if they are large. */
    classes: z.array(
      z.object({
        name: z.string(),
        count,
        images: z.array(z.object({ width: count, height: count, rgba: z.string() })),
      }),
    ),
  }),
]);
export type Sample = z.output<typeof sampleSchema>;

/** POST /v1/previews: how a run file's data are read, and what the run would train. */
export const previewSchema = z.object({
  /** For a tenant: the `name` that the run file sets. */
  name: z.string().optional(),
  sample: sampleSchema,
  settings: z.object({ islands: count, steps: count, batch: count, context: count, learningRate: count }),
  /** The steps of all islands together. Absent in earlier versions. */
  totalSteps: count.optional(),
  parameters: count,
  trainedParameters: count,
  /** Tokens, or examples of a table or images. */
  training: count,
  validation: count,
  /** Loss targets in one epoch, and in all steps of all islands. */
  targetsPerEpoch: count,
  targets: count,
  notices: z.array(z.string()),
  /** The order that the run would place on a market. */
  order: orderRequirementsSchema,
  /** Why the work of rented islands would not be verified; null if it would be. Absent in earlier versions. */
  whyUnverified: z.string().nullable().optional(),
  /** The Python packages that the host, or a trusted verifier, needs for that. */
  verificationPackages: z.array(z.string()).optional(),
});
export type Preview = z.output<typeof previewSchema>;

/** A line of POST /v1/estimates. The last line is an estimate or an error. */
export const estimateLineSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('stage'), stage: z.string() }),
  z.object({ kind: z.literal('error'), code: z.string(), what: z.string(), remedy: z.string() }),
  /** Also has the other fields of `heliotrope train --dry-run --json`. */
  z.object({
    kind: z.literal('estimate'),
    timeS: count,
    tokensPerS: count,
    memoryPerIslandBytes: count,
    coordinatorMemoryBytes: count,
    diskBytes: count,
    bytesPerIsland: count,
    bytesToBegin: count,
    energyWh: count,
    gCO2e: count,
    energyMethod: z.string(),
    warnings: z.array(z.string()),
  }),
]);
export type EstimateLine = z.output<typeof estimateLineSchema>;

/** GET /v1/account: this host's account on the market where it rents islands. */
export const accountSchema = z.object({
  key: z.string(),
  availableMicro: z.int(),
  /** Whether this host serves that market. */
  isOwnMarket: z.boolean(),
});
export type Account = z.output<typeof accountSchema>;
