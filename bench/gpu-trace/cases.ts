import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import shapes from './models.json' with { type: 'json' };
import type { Case } from './tracer.ts';

/** The config and tensor shapes of each model in python/tests/gpu_trace/models.py. A test compares them. */
export const MODELS = shapes as unknown as Readonly<Record<string, Pick<Job['model'], 'config' | 'tensors'>>>;
export const CARDS_GIB = [8, 12, 16, 24] as const;

/** gpt-oss-20b as it is published: 17 bytes for 32 weights of the experts, and attention in bfloat16. */
export const MXFP4 = { model: { published: { format: 'mxfp4', bytesPerWeight: 0.5787 } } } as const;
const FP8 = { model: { published: { format: 'fp8', bytesPerWeight: 1.0313 } } } as const;

export const GRID: readonly Case[] = [
  ...Object.keys(MODELS).flatMap((model) =>
    [512, 2_048, 4_096, 16_384].flatMap((context) => CARDS_GIB.map((cardGiB) => ({ model, cardGiB, context }))),
  ),
  ...CARDS_GIB.map((cardGiB) => ({ model: 'gpt-oss-20b', cardGiB, context: 2_048, changes: MXFP4 })),
  ...CARDS_GIB.map((cardGiB) => ({ model: 'qwen3-8b', cardGiB, context: 2_048, changes: FP8 })),
];

export function nameOf({ model, cardGiB, context, changes }: Case): string {
  const format = (changes?.model as Partial<Job['model']> | undefined)?.published?.format;
  return `${model}${format === undefined ? '' : `-${format}`}.${cardGiB}gib.${context}`;
}
