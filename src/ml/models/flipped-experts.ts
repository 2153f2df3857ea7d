import type { TensorSource } from '../tensor/tensor-source.ts';
import { concatenated, partOf } from '../tensor/tensor-views.ts';
import { type ExpertStack, transposer } from './expert-lora.ts';
import type { LowRankUpdate } from './low-rank.ts';
import { type LanguageConfig, needsPyTorch } from './model.ts';
import { modelTypeOf } from './transformers.ts';

/** How PEFT sees a stack of experts. It takes those of Llama 4 for [out, in], which swaps the roles of A and B. */
export interface PeftView {
  readonly stack: ExpertStack;
  /** Converts an update in either direction. */
  convert(update: LowRankUpdate): LowRankUpdate;
}

export function peftViewOf(model: LanguageConfig, stack: ExpertStack): PeftView {
  if (!needsPyTorch(model) || modelTypeOf(model).peftFlipsExperts !== true) return { stack, convert: (same) => same };
  return {
    stack: { ...stack, inputs: stack.outputs, outputs: stack.inputs },
    convert: ({ a, b, scale }) => ({ a: transposeEach(b), b: transposeEach(a), scale }),
  };
}

function transposeEach(matrices: TensorSource): TensorSource {
  const [count, rows, columns] = matrices.shape as readonly [number, number, number];
  const transposed = transposer();
  return concatenated(
    Array.from({ length: count }, (_, i) => transposed(partOf(matrices, i, [rows, columns]), [columns, rows])),
    [count, columns, rows],
  );
}
