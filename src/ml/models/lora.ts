import { besideInt8 } from '../engine/int8.ts';
import type { Builder, Value } from '../engine/ir/ir.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import { type ExpertLora, expertSpecs } from './expert-lora.ts';
import { type TokenRows, tokenRowSpecs } from './token-rows.ts';

/**
 * Low-rank adapters (Hu et al., arXiv 2106.09685) with PEFT's names and layout. A frozen layer computes x · W + (alpha
 * / rank) · (x · Aᵀ) · Bᵀ, with trainable A [rank, in] and B [out, rank].
 */
export interface LoraConfig {
  readonly rank: number;
  readonly alpha: number;
  /** Module names to adapt, like PEFT's `target_modules`: `c_attn`, `q_proj` … */
  readonly targets: readonly string[];
  /** Names of modules whose own parameters are trained in full, like PEFT's `modules_to_save`. */
  readonly modulesToSave?: readonly string[] | undefined;
  readonly tokenRows?: TokenRows | undefined;
  readonly experts?: ExpertLora | undefined;
}

/** The module that owns a parameter: `model.norm` for `model.norm.weight`. */
export const moduleOf = (parameter: string): string => parameter.slice(0, parameter.lastIndexOf('.'));

/** The last component of {@link moduleOf}, by which run files name modules. */
export const moduleNameOf = (parameter: string): string => parameter.split('.').at(-2) ?? '';

export const loraTargets = ({ targets }: LoraConfig, layer: string): boolean =>
  targets.includes(layer.slice(layer.lastIndexOf('.') + 1));

/** The base model's parameters, frozen except for `modulesToSave`, followed by the adapters and the token rows. */
export function withLora(base: readonly ParameterSpec[], lora: LoraConfig): readonly ParameterSpec[] {
  const adapters = base.flatMap((spec): readonly ParameterSpec[] => {
    const layer = spec.name.replace(/\.weight$/, '');
    if (spec.role !== 'matrix' || !loraTargets(lora, layer)) return [];
    const [inputs, outputs] = spec.layout === 'out-in' ? spec.shape.toReversed() : spec.shape;
    // A has the standard deviation of PEFT's initialization (Kaiming uniform, a = √5). B is zero, so the adapter starts
    // as a no-op.
    const start = { normal: Math.sqrt(1 / (3 * inputs!)) };
    return [
      { name: loraName(layer, 'A'), shape: [lora.rank, inputs!], initial: start, role: 'matrix', layout: 'out-in' },
      { name: loraName(layer, 'B'), shape: [outputs!, lora.rank], initial: 'zeros', role: 'matrix', layout: 'out-in' },
    ];
  });
  const saved = new Set(lora.modulesToSave);
  return [
    ...base.map((spec) => (saved.has(moduleNameOf(spec.name)) ? spec : { ...spec, frozen: true })),
    ...adapters,
    ...expertSpecs(base, lora.experts),
    ...tokenRowSpecs(base, lora.tokenRows),
  ];
}

export const loraName = (layer: string, part: 'A' | 'B'): string => `${layer}.lora_${part}.weight`;

export function loraDelta(
  g: Builder,
  lora: LoraConfig,
  x: Value,
  layer: string,
  parameter: (name: string) => Value,
): Value {
  const inner = g.one('Gemm', [x, parameter(loraName(layer, 'A'))], { transB: 1 });
  return g.one('Gemm', [inner, parameter(loraName(layer, 'B'))], { transB: 1, alpha: lora.alpha / lora.rank });
}

/**
 * The adapters of int8 layers that read the same x. One product applies all their A matrices, and each B is added to
 * its layer's output in place of a separate pass over memory.
 *
 * @returns a function that adds the adapter of `layer` to its output y
 */
export function fusedLora(
  g: Builder,
  { rank, alpha }: LoraConfig,
  x: Value,
  layers: readonly string[],
  parameter: (name: string) => Value,
): (y: Value, layer: string) => Value {
  const downs = layers.map((layer) => parameter(loraName(layer, 'A')));
  const inner = besideInt8(g, x, layers.length === 1 ? downs[0]! : g.one('Concat', downs, { axis: 0 }));
  const inners = layers.length === 1 ? [inner] : g.many('Split', [inner], { axis: 1, sizes: layers.map(() => rank) });
  return (y, layer) =>
    g.one('Gemm', [inners[layers.indexOf(layer)]!, parameter(loraName(layer, 'B')), y], {
      transB: 1,
      alpha: alpha / rank,
    });
}
