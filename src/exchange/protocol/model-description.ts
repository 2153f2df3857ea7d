import { z } from 'zod';
import { elementsOfShape, STATISTICS } from './manifest.ts';

/**
 * The model description that the first Python island sends to the host (docs/reference/protocol-extensions.md): which tensors are
 * exchanged, and how the model is saved. A weights file alone is not enough: it does not mark frozen tensors, and
 * `transformers` renames and fuses tensors on load.
 */

/** The key in a safetensors file's metadata whose value is the description, as JSON. */
export const DESCRIPTION_KEY = 'heliotrope';

const MAX_TENSORS = 200_000;
/** Limits how much tied tensors may enlarge the saved model. */
const MAX_REPEATS = 64;

const name = z.string().min(1).max(512);
const size = z
  .int()
  .min(0)
  .max(2 ** 40);
const shape = z.array(size).max(8);

const savedTensorSchema = z.object({
  name,
  shape,
  /** Hash of the values: as little-endian float32 for F16, BF16, F32 and F64, otherwise as stored. */
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
  /** The exchanged tensor that this tensor is a view of. Absent if it keeps its initial value. */
  tensor: name.optional(),
  /** The selected elements of `tensor`, as in `torch.as_strided`. Default: all, in order. */
  view: z.object({ offset: size, strides: shape }).optional(),
  /** Other names under which `model.weights` may store this tensor. */
  aliases: z.array(name).max(8).optional(),
  /** Tied tensors have the same `tied` value. The final model is saved under those names that `model.weights` has. */
  tied: name.optional(),
  /** Set if the tensor may differ between islands, like batch norm's batch counter. */
  local: z.literal(true).optional(),
  /** Part of an adapter's base model: it is compared with `model.weights`, and saved only if it is missing there. */
  base: z.literal(true).optional(),
});
export type SavedTensor = z.output<typeof savedTensorSchema>;

export const modelDescriptionSchema = z.object({
  format: z.enum(['state-dict', 'peft']),
  exchanged: z
    .array(z.object({ name, shape: z.array(size.min(1)).max(8), statistic: z.enum(STATISTICS).optional() }))
    .min(1)
    .max(MAX_TENSORS / 2),
  saved: z.array(savedTensorSchema).min(1).max(MAX_TENSORS),
  files: z.partialRecord(
    z.enum(['config.json', 'generation_config.json', 'adapter_config.json']),
    z.string().max(2 ** 24),
  ),
  /** JSON that is opaque to the host. Islands compare their frozen tensors and settings with it. */
  fingerprint: z.string().max(2 ** 26),
});
export type ModelDescription = z.output<typeof modelDescriptionSchema>;

/** Checks a parsed description for consistency. Returns the problem, or undefined. */
export function descriptionFault({ exchanged, saved, format, files }: ModelDescription): string | undefined {
  const elements = new Map(exchanged.map((tensor) => [tensor.name, elementsOfShape(tensor.shape)]));
  if (elements.size < exchanged.length || new Set(saved.map((tensor) => tensor.name)).size < saved.length)
    return 'it names a tensor twice';
  if (format === 'peft' && files['adapter_config.json'] === undefined) return 'it has no adapter_config.json';
  const covered = new Map<string, number>();
  for (const { name: savedName, shape: sizes, tensor, view } of saved) {
    if (tensor === undefined) continue;
    const [count, available] = [elementsOfShape(sizes), elements.get(tensor)];
    const last = sizes.reduce((at, n, axis) => at + (n - 1) * (view?.strides[axis] ?? Number.NaN), view?.offset ?? 0);
    const fits = view === undefined ? count === available : available !== undefined && count > 0 && last < available;
    if (!fits) return `${savedName} is not part of an exchanged tensor ${tensor}`;
    covered.set(tensor, (covered.get(tensor) ?? 0) + count);
  }
  for (const [tensor, count] of elements) {
    const times = (covered.get(tensor) ?? 0) / count;
    if (times < 1) return `${tensor} is exchanged, and not all of it is saved`;
    if (times > MAX_REPEATS) return `${tensor} is saved more than ${MAX_REPEATS} times`;
  }
  return undefined;
}
