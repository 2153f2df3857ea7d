/**
 * Tensor shapes in a form that fits into a job: `model.layers.{0,1,2}.mlp.up_proj.weight` stands for three tensors of
 * one shape.
 */
export type TensorShapes = Readonly<Record<string, readonly number[]>>;

type NamedShape = readonly [name: string, shape: readonly number[]];

const LAYER = /(?<=\.)\d+(?=\.)/;
const LAYERS = /\{([\d,]+)\}/;

/** The index of the block that a tensor belongs to, or -1. */
export const blockOf = (name: string): number => Number(LAYER.exec(name)?.[0] ?? -1);

/** Peers must agree on the order whatever their locale, and however a store has ordered the keys. */
const inModelOrder = (tensors: Iterable<NamedShape>): readonly NamedShape[] =>
  [...tensors].sort(([a], [b]) => blockOf(a) - blockOf(b) || (a < b ? -1 : 1));

export function compactShapes(tensors: Iterable<NamedShape>): TensorShapes {
  const groups = Map.groupBy(inModelOrder(tensors), ([name, shape]) => `${name.replace(LAYER, '')} ${shape.join()}`);
  return Object.fromEntries(
    [...groups.values()].map((group) => {
      const [name, shape] = group[0]!;
      return [name.replace(LAYER, `{${group.map(([each]) => blockOf(each)).join()}}`), [...shape]];
    }),
  );
}

export const expandShapes = (shapes: TensorShapes): readonly NamedShape[] =>
  inModelOrder(
    Object.entries(shapes).flatMap(([pattern, shape]) =>
      (LAYERS.exec(pattern)?.[1] ?? '').split(',').map((layer) => [pattern.replace(LAYERS, layer), shape] as const),
    ),
  );

const MAX_DESCRIBED = 6;

/** Summarizes names for a notice: "437 tensors (vision_tower.*, mtp.*)". */
export function describeTensors(names: readonly string[]): string {
  const groupOf = (name: string): string =>
    /^(model\.|language_model\.|gpt_neox\.)*layers\./.test(name)
      ? name.replace(LAYER, '*')
      : name.replace(/^((?:model\.)?[^.]+)\..+\..+/, '$1.*');
  const groups = [...new Set(names.map(groupOf))];
  const shown = [...groups.slice(0, MAX_DESCRIBED), ...(groups.length > MAX_DESCRIBED ? ['…'] : [])];
  return `${names.length} ${names.length === 1 ? 'tensor' : 'tensors'} (${shown.join(', ')})`;
}
