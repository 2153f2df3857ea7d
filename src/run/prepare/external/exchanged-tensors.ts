import { layerOf } from '../../../island/core/layout.ts';
import { elementsOf } from '../../../ml/tensor/parameters.ts';
import { FLOAT_TYPES, type Safetensors } from '../../../ml/tensor/safetensors.ts';
import type { TensorSource } from '../../../ml/tensor/tensor-source.ts';
import type { TensorLayout } from '../../../outer/fragments.ts';
import { HelioError } from '../../../util/errors.ts';
import { severalOf } from '../../../util/format.ts';

/** Which tensors of a model that only PyTorch knows are trained, and how they are merged: their names, shapes and numbers are all that there is to go by. */

/**
 * parameters: an island's `named_parameters()`, taken as they are. state: a saved `state_dict()`, in which buffers and tied weights may be as well, and
 * `named_parameters()` has neither.
 */
export type Origin = 'parameters' | 'state';

export interface Exchanged {
  /** In the order of their names: however files are written, the run is cut the same. */
  readonly tensors: readonly TensorLayout[];
  readonly sources: ReadonlyMap<string, TensorSource>;
  /** Tensors that are not exchanged, and reach the result unchanged. */
  readonly kept: ReadonlyMap<string, TensorSource>;
  /** What was left out, a sentence each. */
  readonly notices: readonly string[];
}

/** The module that owns a tensor says what it is: `model.embed_tokens.weight`, `transformer.wte.weight`, `shared.weight`, `output.weight`. */
const EMBEDDING = /(^|\.)(\w*embed\w*|wte|wpe|shared|(lm_)?head)(\.weight)?$|^output\.weight$/i;
/** Of weights that are one tensor in PyTorch, it has the name that comes first in the model; a head, and a part's own embedding, come later. */
const SHARED = /(^|\.)shared\.weight$/;
const HEAD = /(^|\.)((lm_)?head|embed_out|decoder|output)\.weight$/;

/** Buffers of numbers: statistics of a normalization, frequencies of rotary positions, masks of attention. */
const BUFFER = /(^|\.)(running_mean|running_var|num_batches_tracked|inv_freq|masked_bias)$/;
const isMask = (name: string, { shape }: TensorSource): boolean => shape.length === 4 && /(^|\.)attn\.bias$/.test(name);

/** What a manifest holds (`protocol/manifest.ts`). */
const MOST = { tensors: 100_000, nameCharacters: 512, dimensions: 8 };

/**
 * @param place where the files are, for messages
 * @throws HelioError HELIO-3001 when nothing of them can be trained, or what cannot be is a weight
 */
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
            `Not trained, as they are no parameters (they are saved, and running statistics are averaged where islands support that): ${severalOf([...kept.keys()])}.`,
          ]),
      ...Array.from(tied, ([name, other]) => `${name} is the same as ${other}, and is trained by that name alone.`),
    ],
  };
}

function requireBounds(names: readonly string[], sources: Exchanged['sources'], place: string): void {
  if (names.length === 0) throw untrainable(place, 'no tensor of floating-point numbers is in it');
  if (names.length > MOST.tensors) throw untrainable(place, `it has more than ${MOST.tensors} tensors`);
  const long = names.find((name) => name.length > MOST.nameCharacters || name === '');
  if (long !== undefined)
    throw untrainable(place, `${JSON.stringify(long.slice(0, 80))} is a name of ${long.length} characters`);
  const deep = names.find((name) => sources.get(name)!.shape.length > MOST.dimensions);
  if (deep !== undefined) throw untrainable(place, `${deep} has more than ${MOST.dimensions} dimensions`);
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

/** Embeddings and heads that are one tensor in the model and were saved under each of its names. @returns by name, the one that it is trained by */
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

/** Numbers that are compared at a time: two tensors that differ do so at once. */
const COMPARED = 2 ** 20;

function isSame(a: TensorSource, b: TensorSource): boolean {
  if (a.shape.join() !== b.shape.join()) return false;
  const elements = elementsOf(a);
  for (let at = 0; at < elements; at += COMPARED) {
    const [own, other] = [a, b].map((each) => bytesOf(each.read(at, Math.min(elements, at + COMPARED))));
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
