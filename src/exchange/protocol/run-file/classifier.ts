/** The part of a job that describes a pretrained classifier. The host fills it in from `transformers`. */
import { z } from 'zod';

export const PREDICTION_TASKS = ['classification', 'regression', 'multi-label'] as const;

/**
 * `linear` and `transposed` are the weights that LoRA can adapt, as [out, in] and as [in, out]. `head` is always trained.
 * `statistics` are those of batch normalization, which never are. Islands compute `constant` tensors themselves.
 */
const TENSOR_GROUPS = [
  'embedding',
  'linear',
  'transposed',
  'matrix',
  'kernel',
  'vector',
  'statistics',
  'constant',
  'head',
] as const;

const name = z.string().max(1_024);
const MAX_CHARS = 131_072;

export const classifierSchema = z
  .strictObject({
    input: z.enum(['text', 'images']).describe('What the model reads.'),
    labels: z.array(name).min(1).max(1_024).describe('The name of each output.'),
    className: name.describe('The class in transformers.'),
    outputLayer: name.describe('The last linear layer.'),
    tensors: z
      .partialRecord(z.enum(TENSOR_GROUPS), z.record(name, z.array(z.int().min(1)).max(8)))
      .describe('Tensor shapes, grouped by their role.'),
    storedNames: z.record(name, name).describe('Tensor names that differ in a checkpoint; * stands for a number.'),
    flop: z.number().min(0).describe('Operations of a forward pass of an average example.'),
    activations: z.int().min(0).describe('Activations of one image or token.'),
  })
  .refine((classifier) => JSON.stringify(classifier).length <= MAX_CHARS, 'is too long');
export type Classifier = z.output<typeof classifierSchema>;
