/** One part of one slice as a safetensors file, in the checkpoint format of `run/checkpoints/run-checkpoint.ts`. */
import { type Fragment, shapeOf } from '../../exchange/outer/fragments/fragments.ts';
import { type Floats, readInto } from '../../util/floats.ts';

function headerOf({ tensors }: Fragment): Buffer {
  let end = 0;
  const entries = tensors.map((tensor) => {
    end += 4 * tensor.elements;
    return [tensor.name, { dtype: 'F32', shape: shapeOf(tensor), data_offsets: [end - 4 * tensor.elements, end] }];
  });
  const json = Buffer.from(JSON.stringify(Object.fromEntries([['__metadata__', { format: 'pt' }], ...entries])));
  const header = Buffer.alloc(8 + 8 * Math.ceil(json.length / 8), ' ');
  header.writeBigUInt64LE(BigInt(header.length - 8));
  header.set(json, 8);
  return header;
}

export function encodeSliceFile(layout: Fragment, values: Floats): Uint8Array<ArrayBuffer> {
  const header = headerOf(layout);
  const file = new Uint8Array(header.length + 4 * layout.elements);
  file.set(header);
  readInto(values, new Float32Array(file.buffer, header.length), 0);
  return file;
}

/** @returns a view of the values, or undefined if the file holds other tensors than this slice's */
export function valuesInSliceFile(layout: Fragment, file: Uint8Array): Float32Array | undefined {
  const header = headerOf(layout);
  if (file.length !== header.length + 4 * layout.elements || !header.equals(file.subarray(0, header.length)))
    return undefined;
  return new Float32Array(file.buffer, file.byteOffset + header.length, layout.elements);
}
