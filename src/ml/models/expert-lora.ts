import { elementsOf, type ParameterArrays, type ParameterSpec } from '../tensor/parameters.ts';
import { lazySources, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import { concatenated, partOf } from '../tensor/tensor-views.ts';
import { type LowRankUpdate, stackUpdates } from './low-rank.ts';

/**
 * LoRA on the experts of a mixture-of-experts layer, which `transformers` stacks in 3-D parameters. As with PEFT's
 * `target_parameters`, each expert has its own A and B. Only the PyTorch engine computes them (`experts.py`).
 *
 * The trained tensors hold the experts' transposed factors side by side: Aᵀ as [in, experts · rank] and Bᵀ as [rank,
 * experts · out]. These are column blocks, so Muon orthogonalizes each expert's update separately. An update of such a
 * parameter is a `LowRankUpdate` with A [experts, rank, in] and B [experts, out, rank].
 */
export interface ExpertLora {
  /** The rank of one projection. The fused `gate_up_proj` has twice this rank, as in PEFT. */
  readonly rank: number;
  /** Last name components of the stacked parameters. */
  readonly targets: readonly string[];
}

export interface ExpertStack {
  readonly name: string;
  /** The full name of the module, and the parameter's name within it. */
  readonly module: string;
  readonly projection: string;
  readonly experts: number;
  readonly inputs: number;
  readonly outputs: number;
  /** Whether each expert is [out, in], and not [in, out] as in gpt-oss. */
  readonly outFirst: boolean;
}

const STACK = /^(.+\.experts)\.(gate_up_proj|up_proj|down_proj)$/;

/** The stacked expert parameters among `specs`, by name. */
export function expertStacksOf(specs: readonly ParameterSpec[]): ReadonlyMap<string, ExpertStack> {
  const shapes = new Map(specs.filter(({ shape }) => shape.length === 3).map(({ name, shape }) => [name, shape]));
  const stacks = new Map<string, ExpertStack>();
  for (const [name, [experts, rows, columns]] of shapes) {
    const [, module, projection] = STACK.exec(name) ?? [];
    const up = shapes.get(`${module}.gate_up_proj`) ?? shapes.get(`${module}.up_proj`);
    const down = shapes.get(`${module}.down_proj`);
    if (module === undefined || up === undefined || down === undefined) continue;
    // Stored as [in, out], these sizes would be those of the gated and the ungated hidden layer.
    const outFirst = up[2] === down[1];
    const [outputs, inputs] = outFirst ? [rows!, columns!] : [columns!, rows!];
    stacks.set(name, { name, module, projection: projection!, experts: experts!, inputs, outputs, outFirst });
  }
  return stacks;
}

const rankIn = ({ projection }: ExpertStack, { rank }: ExpertLora): number =>
  projection === 'gate_up_proj' ? 2 * rank : rank;

/** The specs of Aᵀ and Bᵀ, which start as those of a linear layer do; none if the stack is not adapted. */
function factorSpecs(stack: ExpertStack, lora: ExpertLora | undefined): readonly ParameterSpec[] {
  const { module, projection, experts, inputs, outputs } = stack;
  if (lora === undefined || !lora.targets.includes(projection)) return [];
  const rank = rankIn(stack, lora);
  const common = { role: 'matrix', layout: 'in-out', columnBlocks: experts } as const;
  const initial = { normal: Math.sqrt(1 / (3 * inputs)) };
  return [
    { name: `${module}.lora_A.${projection}.weight`, shape: [inputs, experts * rank], initial, ...common },
    { name: `${module}.lora_B.${projection}.weight`, shape: [rank, experts * outputs], initial: 'zeros', ...common },
  ];
}

export const expertSpecs = (base: readonly ParameterSpec[], lora: ExpertLora | undefined): readonly ParameterSpec[] =>
  lora === undefined ? [] : [...expertStacksOf(base).values()].flatMap((stack) => factorSpecs(stack, lora));

/** The trained updates, by the name of their stacked parameter. */
export function expertUpdatesOf(
  base: readonly ParameterSpec[],
  lora: ExpertLora | undefined,
  scale: number,
  parameters: ParameterArrays,
): ReadonlyMap<string, LowRankUpdate> {
  const [ofA, ofB] = [transposer(), transposer()];
  const updates = new Map<string, LowRankUpdate>();
  for (const stack of expertStacksOf(base).values()) {
    const [a, b] = factorSpecs(stack, lora).map(({ name, shape }) => sourceOf(parameters, name, shape));
    if (a === undefined || b === undefined) continue;
    const [{ experts, inputs, outputs }, rank] = [stack, b.shape[0]!];
    updates.set(stack.name, { a: ofA(a, [experts, rank, inputs]), b: ofB(b, [experts, outputs, rank]), scale });
  }
  return updates;
}

/** Returns a factory of transposed matrices, each viewed as `shape`. Only the last one read is in memory. */
export function transposer(): (matrix: TensorSource, shape: readonly number[]) => TensorSource {
  const lazy = lazySources();
  return (matrix, shape) =>
    lazy(shape, () => {
      const values = matrix.read(0, elementsOf(matrix));
      const columns = matrix.shape.at(-1)!;
      const rows = values.length / columns;
      const result = new Float32Array(values.length);
      for (let row = 0; row < rows; row++)
        for (let column = 0; column < columns; column++) result[column * rows + row] = values[row * columns + column]!;
      return result;
    });
}

const expertOf = (stacked: TensorSource, expert: number): TensorSource =>
  partOf(stacked, expert, stacked.shape.slice(1));

const updateOfExpert = ({ a, b, scale }: LowRankUpdate, expert: number): LowRankUpdate => ({
  a: expertOf(a, expert),
  b: expertOf(b, expert),
  scale,
});

/** weight + update, computed for one expert at a time. @param add `withUpdate` or `withRoundedUpdate` */
export function withExpertUpdate(
  weight: TensorSource,
  { experts, outFirst }: ExpertStack,
  update: LowRankUpdate,
  add: (weight: TensorSource, outFirst: boolean, update: LowRankUpdate) => TensorSource,
): TensorSource {
  const merged = Array.from({ length: experts }, (_, i) =>
    add(expertOf(weight, i), outFirst, updateOfExpert(update, i)),
  );
  return concatenated(merged, weight.shape);
}

/** PEFT's tensors for the exact sum of `updates`: A as [experts · rank, in], and B as [out, rank · experts]. */
export function toPeftFactors(
  { experts, inputs, outputs }: ExpertStack,
  updates: readonly LowRankUpdate[],
  { rank, scale }: { readonly rank: number; readonly scale: number },
  transposed: ReturnType<typeof transposer>,
): LowRankUpdate {
  const sums = Array.from({ length: experts }, (_, expert) =>
    stackUpdates(
      updates.map((update) => updateOfExpert(update, expert)),
      rank,
      scale,
    ),
  );
  const [as, bs] = [sums.map(({ a }) => a), sums.map(({ b }) => b)];
  return {
    a: concatenated(as, [experts * rank, inputs]),
    b: transposed(concatenated(bs, [experts, outputs * rank]), [outputs, rank * experts]),
    scale,
  };
}

/** The inverse of {@link toPeftFactors}. */
export function fromPeftFactors(
  { experts, inputs, outputs }: ExpertStack,
  { a, b, scale }: LowRankUpdate,
  transposed: ReturnType<typeof transposer>,
): LowRankUpdate {
  const rank = a.shape[0]! / experts;
  return {
    a: { ...a, shape: [experts, rank, inputs] },
    b: transposed({ ...b, shape: [outputs * rank, experts] }, [experts, outputs, rank]),
    scale,
  };
}
