/** A model of two fragments, updates for it, and merge workers that run in the test's own thread. */
import { Aggregation, type AggregationSettings } from '../../../src/coordinator/aggregation/aggregation.ts';
import { type MergeWorker, type MergeWorkers, WorkerLost } from '../../../src/coordinator/aggregation/merge-worker.ts';
import { SliceWorker } from '../../../src/coordinator/aggregation/slice-worker.ts';
import { STATE_PARTS } from '../../../src/coordinator/aggregation/state-pieces.ts';
import type { WorkerAggregation } from '../../../src/coordinator/aggregation/worker-aggregation.ts';
import { type BlobStore, hashOf } from '../../../src/coordinator/store/blobs.ts';
import { cutNumbers, encodeNumbers } from '../../../src/exchange/outer/codecs/numbers.ts';
import type { Fragment } from '../../../src/exchange/outer/fragments/fragments.ts';
import { slicesOf } from '../../../src/exchange/outer/slices.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import type { NumberCodecName } from '../../../src/exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../../src/exchange/protocol/frame.ts';

/** Far less than a run file allows, but whole codec blocks. */
export const SLICE = 1_024;

/** Five slices, cut within and between tensors, and a fragment of one slice. */
export const FRAGMENTS: readonly Fragment[] = [
  {
    index: 0,
    elements: 4_396,
    tensors: [
      { name: 'a', elements: 1_500, shape: [50, 30], rows: 50, role: 'embedding' },
      { name: 'b', elements: 548, shape: [4, 137], rows: 4, role: 'other' },
      { name: 'c', elements: 2_348, role: 'other' },
    ],
  },
  { index: 1, elements: 301, tensors: [{ name: 'd', elements: 301, role: 'other' }] },
];

export const SETTINGS: AggregationSettings = {
  ...STRATEGIES.auto({ islands: 2, steps: 100, inner: 'adamw' }),
  ...{ fragments: 2, upCodec: 'int4', downCodec: 'int4', tailAverage: 2, sliceElements: SLICE },
};

const valuesOf = (elements: number, seed: number): Float32Array =>
  Float32Array.from({ length: elements }, (_, i) => Math.sin(0.37 * i) + Math.sin((1 + seed) * i + seed));

export const initialOf = (fragments = FRAGMENTS): { readonly parameters: ReadonlyMap<string, Float32Array> } => ({
  parameters: new Map(
    fragments.flatMap(({ tensors }) => tensors.map(({ name, elements }) => [name, valuesOf(elements, elements)])),
  ),
});

export function updateOf(elements: number, codec: NumberCodecName, seed: number, scale = 1): EncodedFragment {
  const values = valuesOf(elements, seed).map((value) => scale * value);
  return { form: codec === 'f32' ? 'parameters' : 'update', codec, payload: encodeNumbers(codec, values) };
}

export const slicePayloads = ({ codec, payload }: EncodedFragment, elements: number): readonly Uint8Array[] =>
  slicesOf(elements, SLICE).map(({ begin, end }) =>
    cutNumbers(codec as NumberCodecName, elements, payload, begin, end),
  );

/** The hash of every array of the state. */
export async function stateOf(aggregation: Aggregation | WorkerAggregation): Promise<readonly string[]> {
  const hashes: string[] = [];
  for (const { index } of aggregation.fragments)
    for (const part of STATE_PARTS) {
      const values =
        aggregation instanceof Aggregation
          ? aggregation.array(part, index)
          : await aggregation.read(part, index, 0, await aggregation.elements(part, index));
      hashes.push(`${part} ${index} ${hashOf(new Uint8Array(values.slice().buffer))}`);
    }
  return hashes;
}

/** Blobs in memory, for tests that write thousands of them. `uploads` stands for a bucket's incoming objects. */
export function memoryBlobs() {
  const stored = new Map<string, Uint8Array>();
  const uploads = new Map<string, Uint8Array<ArrayBuffer>>();
  const blobs = {
    async put(hash: string, bytes: Uint8Array) {
      if (hashOf(bytes) !== hash) throw new Error(`blob ${hash} has another hash`);
      stored.set(hash, bytes.slice());
    },
    async get(hash: string) {
      if (!stored.has(hash)) throw new Error(`blob ${hash} is missing`);
      return stored.get(hash)!.slice();
    },
    delete: async (hash: string) => void stored.delete(hash),
    transfers: {
      readUpload: async (name: string) => uploads.get(name)?.slice(),
      deleteUpload: async (name: string) => void uploads.delete(name),
    },
  };
  return { stored, uploads, blobs: blobs as unknown as BlobStore };
}

/** @param fate asked for each call: whether its worker is lost before or after it has done the work */
export function localWorkers(
  count: number,
  blobs: BlobStore,
  isRemote: boolean,
  fate: (method: string) => 'before' | 'after' | undefined = () => undefined,
): MergeWorkers {
  const open = async (): Promise<MergeWorker> => {
    const worker = new SliceWorker({ blobs });
    let isLost = false;
    return {
      async call<T>(method: string, args: readonly unknown[], transfer: readonly ArrayBuffer[] = []) {
        const loss = isLost ? 'before' : fate(method);
        const work =
          loss === 'before' ? undefined : worker.call(method, structuredClone(args, { transfer: [...transfer] }));
        if (loss !== undefined) isLost = true;
        const result = await work?.catch((error: unknown) => (isLost ? undefined : Promise.reject(error)));
        if (isLost) throw new WorkerLost('the test ended it');
        return structuredClone(result) as T;
      },
      end: async () => worker.close(),
    };
  };
  return { count, isRemote, open };
}
