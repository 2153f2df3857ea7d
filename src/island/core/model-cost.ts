/** Describes a language model and its run for the estimates of memory in `src/api/plan/`, and of operations. */

import {
  type Bits,
  baseBytes,
  CHUNK,
  decoderFloats,
  type ModelShape,
  type Workload,
} from '../../api/plan/engine-memory.ts';
import { MIN_LARGE_BASE_BYTES } from '../../api/plan/gpu-plan.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { headWidthOf } from '../../ml/models/decoder.ts';
import { moduleNameOf } from '../../ml/models/lora.ts';
import { type LanguageConfig, type ModelConfig, needsPyTorch, parametersOf } from '../../ml/models/model.ts';
import { blockOf } from '../../ml/models/tensor-shapes.ts';
import { modelTypeOf, type TransformersConfig } from '../../ml/models/transformers.ts';
import { countParameters, elementsOf, type ParameterSpec, trainable } from '../../ml/tensor/parameters.ts';

export type BaseFormat = NonNullable<Job['model']['quantization']>;

/** The settings of a job that its memory depends on. */
export interface MemorySettings extends Pick<Job, 'batch' | 'dpo' | 'rl'> {
  readonly model: Pick<Job['model'], 'quantization' | 'published'>;
  readonly inner: Pick<Job['inner'], 'optimizer' | 'slowMomentum' | 'dropout'>;
  readonly outer: Partial<Pick<Job['outer'], 'proximal' | 'strategy'>>;
}

const BITS: Readonly<Record<BaseFormat, Bits>> = { none: 16, int8: 8, nf4: 4 };

export function memoryWorkloadOf(model: LanguageConfig, settings: MemorySettings): Workload {
  const { inner, outer, batch, rl, dpo } = settings;
  const { quantization, published } = settings.model;
  const shared = 2 + Number(Boolean(outer.proximal)) + Number(outer.strategy === 'scaffold');
  const moments = inner.optimizer === 'sgd' ? 1 : 2;
  const matrixMoments = inner.optimizer === 'muon' && inner.slowMomentum === undefined ? 1 : moments;
  const shape = shapeOf(model);
  const training = {
    context: model.contextLength,
    batch,
    copies: { matrices: shared + matrixMoments, others: shared + moments },
    formats: [16] as readonly Bits[],
    hasDropout: inner.dropout > 0,
    ...(published && { publishedBytesPerWeight: published.bytesPerWeight }),
    ...(rl !== undefined ? { objective: 'rl' as const } : dpo && { objective: 'dpo' as const }),
  };
  const withFormats = (...formats: readonly Bits[]): Workload => ({ shape, training: { ...training, formats } });
  if (quantization === 'nf4') return withFormats(4);
  // An RL learner computes exactly.
  if (rl !== undefined || shape.frozen.matrices === 0) return withFormats(16);
  if (quantization !== undefined) return withFormats(BITS[quantization]);
  if (published !== undefined) return published.format === 'fp8' ? withFormats(16, 4) : withFormats(16);
  return baseBytes({ shape, training }, 8) < MIN_LARGE_BASE_BYTES ? withFormats(16) : withFormats(16, 8, 4);
}

const isAdapter = ({ name }: ParameterSpec): boolean => name.includes('.lora_');
const isExperts = ({ name, shape }: ParameterSpec): boolean => shape.length === 3 && name.includes('.experts.');
const matrixOf = ({ shape }: ParameterSpec): readonly [number, number] => [shape.at(-2)!, shape.at(-1)!];
/** The weights of one matrix, also among stacked experts. */
const weightsOf = (spec: ParameterSpec): number => (spec.shape.length > 1 ? matrixOf(spec)[0] * matrixOf(spec)[1] : 0);
const maxOf = <T>(items: readonly T[], of: (item: T) => number): number =>
  items.reduce((max, item) => Math.max(max, of(item)), 0);

function shapeOf(model: LanguageConfig): ModelShape {
  const { layers, width, heads, vocabularySize } = model;
  const specs = parametersOf(model);
  const [trained, frozen] = [trainable(specs), specs.filter((spec) => spec.frozen === true)];
  const notLinear = needsPyTorch(model) ? (modelTypeOf(model).notLinear ?? []) : [];
  const tables = frozen.filter(({ role }) => role === 'embedding');
  const matrices = frozen.filter(
    (spec) => isExperts(spec) || (spec.role === 'matrix' && !notLinear.includes(moduleNameOf(spec.name))),
  );
  const blocks = Array.from({ length: layers }, (): ParameterSpec[] => []);
  for (const spec of specs) blocks[blockOf(spec.name)]?.push(spec);
  // GPT-2's matrices are stored as [inputs, outputs], and are never streamed.
  const streamed = new Set(matrices.filter((spec) => isExperts(spec) || spec.layout === 'out-in'));
  const inParts = blocks.flat().filter((spec) => weightsOf(spec) > CHUNK);
  const widest = maxOf(inParts, (spec) => Math.max(...matrixOf(spec)));
  return {
    ...{ layers, width, heads, vocabularySize, widest },
    trained: {
      all: countParameters(trained),
      matrices: countParameters(trained.filter(({ role }) => role === 'matrix')),
      own: countParameters(trained.filter((spec) => !isAdapter(spec))),
    },
    frozen: {
      tables: countParameters(tables),
      matrices: countParameters(matrices),
      floats: countParameters(frozen) - countParameters([...tables, ...matrices]),
    },
    streamable:
      streamed.size === 0 ? [] : blocks.map((block) => countParameters(block.filter((spec) => streamed.has(spec)))),
    units: { block: maxOf(blocks, countParameters), outside: countParameters(specs) - countParameters(blocks.flat()) },
    largestMatrix: maxOf(specs, weightsOf),
    ...(needsPyTorch(model)
      ? libraryBlock(model, blocks)
      : { savedFloats: ownFloats(model), routedChannels: 0, attention: { kind: 'fused' as const }, capsLogits: false }),
  };
}

/** `saved_per_token` of the engine's `decoder.py` and `gpt2.py`. */
function ownFloats(model: Exclude<LanguageConfig, TransformersConfig>): number {
  const { width, heads } = model;
  if (model.architecture === 'gpt2') return 8 * width + 2 * (model.hiddenWidth ?? 4 * width);
  const normed = model.queryKeyNorm === true ? 2 * (heads + model.keyValueHeads) * headWidthOf(model) : 0;
  return decoderFloats(width, heads * headWidthOf(model), model.hiddenWidth) + normed;
}

/** `saved_per_token` of the engine's `transformers_model.py`, and the model's attention. */
function libraryBlock(model: TransformersConfig, blocks: readonly (readonly ParameterSpec[])[]) {
  const { attention: kind = 'fused' as const, window: defaultWindow } = modelTypeOf(model);
  const { sliding_window: window = defaultWindow, use_sliding_window: slides } = model.textConfig;
  const routed = routedExperts(model) ?? 1;
  const floatsOf = (specs: readonly ParameterSpec[]): number =>
    specs
      .filter((spec) => spec.shape.length > 1 && !isAdapter(spec))
      .reduce((sum, spec) => sum + (matrixOf(spec)[0] + matrixOf(spec)[1]) * (spec.shape.length === 3 ? routed : 1), 0);
  const has = (block: readonly ParameterSpec[], end: string): boolean => block.some(({ name }) => name.endsWith(end));
  const experts = blocks.map((block) => block.filter(isExperts)).find((stacks) => stacks.length > 0) ?? [];
  const inner = Math.min(...experts.map(weightsOf)) / model.width;
  const routedChannels = experts.length === 0 ? 0 : routed * (model.width + inner);
  // Only the experts' own gradients need their inputs.
  const unsaved = model.lora === undefined || model.lora.experts !== undefined ? 0 : 1.5 * routedChannels;
  return {
    // Linear attention and state-space layers keep twice as much.
    savedFloats: maxOf(blocks, (block) => (has(block, 'A_log') ? 3 : 1.5) * floatsOf(block)) - unsaved,
    routedChannels,
    attention: { kind, ...(typeof window === 'number' && slides !== false && { window }) },
    capsLogits: typeof model.textConfig.final_logit_softcapping === 'number',
  };
}

/** The experts that each token is routed to; undefined for a dense model. */
function routedExperts(model: ModelConfig): number | undefined {
  if (!needsPyTorch(model)) return undefined;
  const routed = model.textConfig.num_experts_per_tok ?? model.textConfig.top_k_experts;
  return typeof routed === 'number' ? routed : undefined;
}

/** The parameters among `specs` that compute one token. A mixture of experts routes it to a few of its experts. */
export function activeParameters(model: ModelConfig, specs = parametersOf(model)): number {
  const routed = routedExperts(model);
  if (routed === undefined) return countParameters(specs);
  const shareOf = ({ name, shape }: ParameterSpec): number =>
    name.includes('.experts.') ? Math.min(1, routed / shape[0]!) : 1;
  return specs.reduce((sum, spec) => sum + elementsOf(spec) * shareOf(spec), 0);
}
