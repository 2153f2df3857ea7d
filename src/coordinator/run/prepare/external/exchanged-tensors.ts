import type { TensorLayout } from '../../../../exchange/outer/fragments/fragments.ts';
import { layerOf } from '../../../../ml/layout/layout.ts';
import { elementsOf } from '../../../../ml/tensor/parameters.ts';
import { FLOAT_TYPES, type Safetensors } from '../../../../ml/tensor/safetensors.ts';
import type { TensorSource } from '../../../../ml/tensor/tensor-source.ts';
import { HelioError } from '../../../../util/errors.ts';
import { abbreviatedList } from '../../../../util/format.ts';

/** Decides from names, shapes and values which tensors of an external (PyTorch) model are trained, and how. */

/** `parameters` is an island's `named_parameters()`. `state` is a `state_dict()`, with any buffers and tied weights. */
export type Origin = 'parameters' | 'state';

export interface Exchanged {
  /** Sorted by name, so that the fragments do not depend on the file layout. */
  readonly tensors: readonly TensorLayout[];
  readonly sources: ReadonlyMap<string, TensorSource>;
  /** Tensors that are not exchanged and are copied to the result unchanged. */
  readonly kept: ReadonlyMap<string, TensorSource>;
  /** One notice per group of excluded tensors. */
  readonly notices: readonly string[];
}

/** Matches embeddings such as `model.embed_tokens.weight`, `transformer.wte.weight` and `output.weight`. */
const EMBEDDING = /(^|\.)(\w*embed\w*|wte|wpe|shared|(lm_)?head)(\.weight)?$|^output\.weight$/i;
/** PyTorch names a tied weight after its first occurrence. A shared embedding comes first, and a head last. */
const SHARED = /(^|\.)shared\.weight$/;
const HEAD = /(^|\.)((lm_)?head|embed_out|decoder|output)\.weight$/;

/** Floating-point buffers: normalization statistics, rotary frequencies and attention masks. */
const BUFFER = /(^|\.)(running_mean|running_var|num_batches_tracked|inv_freq|masked_bias)$/;
const isMask = (name: string, { shape }: TensorSource): boolean => shape.length === 4 && /(^|\.)attn\.bias$/.test(name);

/** Limits on the manifest, which is the list of tensor names and shapes that is sent to islands. */
const LIMITS = { tensors: 100_000, nameCharacters: 512, dimensions: 8 };

/** @throws HelioError HELIO-3001, naming `place`, if no tensor is trainable or a weight is quantized */
export function exchangedTensors(files: readonly Safetensors[], place: string, origin: Origin): Exchanged {
  const sources = new Map<string, TensorSource>();
  const kept = new Map<string, TensorSource>();
  for (const file of files)
    for (const [name, source] of file.tensors) {
      const type = file.types.get(name)!;
      const isNumeric = FLOAT_TYPES.includes(type);
      if (!isNumeric && /weight$/.test(name)) throw untrainable(place, `${name} is of type ${type}: it is quantized`);
      const isBuffer = origin === 'state' && (BUFFER.test(name) || isMask(name, source));
      if (isNumeric && !isBuffer && elementsOf(source) > 0) sources.set(name, source);
      else kept.set(name, source);
    }
  const tied = origin === 'state' ? tiedNames(sources) : new Map<string, string>();
  for (const name of tied.keys()) sources.delete(name);
  const names = [...sources.keys()].sort();
  requireBounds(names, sources, place);
  return {
    tensors: names.map((name) => layoutOf(name, sources.get(name)!)),
    sources: new Map(names.map((name) => [name, sources.get(name)!])),
    kept,
    notices: [
      ...(kept.size === 0
        ? []
        : [
            `These buffers are not trained (they are saved, and running statistics are averaged if the islands support it): ${abbreviatedList([...kept.keys()])}.`,
          ]),
      ...Array.from(tied, ([name, other]) => `${name} is tied to ${other} and is trained under that name only.`),
    ],
  };
}

function requireBounds(names: readonly string[], sources: Exchanged['sources'], place: string): void {
  if (names.length === 0) throw untrainable(place, 'it has no floating-point tensor');
  if (names.length > LIMITS.tensors) throw untrainable(place, `it has more than ${LIMITS.tensors} tensors`);
  const long = names.find((name) => name.length > LIMITS.nameCharacters || name === '');
  if (long !== undefined)
    throw untrainable(place, `the tensor name ${JSON.stringify(long.slice(0, 80))} has ${long.length} characters`);
  const deep = names.find((name) => sources.get(name)!.shape.length > LIMITS.dimensions);
  if (deep !== undefined) throw untrainable(place, `${deep} has more than ${LIMITS.dimensions} dimensions`);
}

export function layoutOf(name: string, source: TensorSource): TensorLayout {
  const { shape } = source;
  const layer = layerOf(name);
  return {
    name,
    shape,
    elements: elementsOf(source),
    role: shape.length > 1 && EMBEDDING.test(name) ? 'embedding' : 'other',
    ...(shape.length > 1 ? { rows: shape[0]! } : {}),
    ...(layer === undefined ? {} : { layer }),
  };
}

/** Finds tied embeddings and heads saved under several names. @returns the trained name for each duplicate */
function tiedNames(sources: Exchanged['sources']): ReadonlyMap<string, string> {
  const rank = (name: string): number => (SHARED.test(name) ? 0 : HEAD.test(name) ? 2 : 1);
  const candidates = [...sources.keys()]
    .filter((name) => sources.get(name)!.shape.length > 1 && (EMBEDDING.test(name) || HEAD.test(name)))
    .sort((a, b) => rank(a) - rank(b) || (a < b ? -1 : 1));
  const tied = new Map<string, string>();
  for (const [i, name] of candidates.entries()) {
    const same = candidates
      .slice(0, i)
      .find((other) => !tied.has(other) && isSame(sources.get(name)!, sources.get(other)!));
    if (same !== undefined) tied.set(name, same);
  }
  return tied;
}

/** Elements compared per chunk. Different tensors usually differ in the first chunk. */
const COMPARE_CHUNK = 2 ** 20;

function isSame(a: TensorSource, b: TensorSource): boolean {
  if (a.shape.join() !== b.shape.join()) return false;
  const elements = elementsOf(a);
  for (let at = 0; at < elements; at += COMPARE_CHUNK) {
    const [own, other] = [a, b].map((each) => bytesOf(each.read(at, Math.min(elements, at + COMPARE_CHUNK))));
    if (Buffer.compare(own!, other!) !== 0) return false;
  }
  return true;
}

const bytesOf = ({ buffer, byteOffset, byteLength }: Float32Array): Uint8Array =>
  new Uint8Array(buffer, byteOffset, byteLength);

const untrainable = (place: string, why: string): HelioError =>
  new HelioError(
    'HELIO-3001',
    `${place} cannot be trained: ${why}.`,
    'Save the parameters in float32 or bfloat16: save_file(dict(model.named_parameters()), "init.safetensors").',
  );
