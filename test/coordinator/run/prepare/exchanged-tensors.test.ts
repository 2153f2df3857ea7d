import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { exchangedTensors, type Origin } from '../../../../src/coordinator/run/prepare/external/exchanged-tensors.ts';
import {
  cutIntoFragments,
  fragmentsIn,
  manifestOf,
  pack,
  shapeOf,
  unpack,
} from '../../../../src/exchange/outer/fragments/fragments.ts';
import { manifestProblem, manifestSchema } from '../../../../src/exchange/protocol/manifest.ts';
import { elementsOf } from '../../../../src/ml/tensor/parameters.ts';
import { readSafetensors } from '../../../../src/ml/tensor/safetensors.ts';
import { encodeSafetensors } from '../../../shared/safetensors-in-memory.ts';

interface Stored {
  readonly type?: string;
  readonly shape: readonly number[];
  readonly bytes?: Uint8Array;
}

const WIDTHS: Readonly<Record<string, number>> = { F64: 8, I64: 8, F32: 4, BF16: 2, F16: 2, U8: 1, F8_E4M3: 1 };

/** A safetensors file as the reference implementation writes it. Tensors without bytes are zero. */
function fileOf(tensors: Readonly<Record<string, Stored>>): Uint8Array {
  const header: Record<string, unknown> = {};
  const parts: Uint8Array[] = [];
  let at = 0;
  for (const [name, { type = 'F32', shape, bytes }] of Object.entries(tensors)) {
    const part = bytes ?? new Uint8Array(WIDTHS[type]! * elementsOf({ shape }));
    header[name] = { dtype: type, shape, data_offsets: [at, at + part.length] };
    parts.push(part);
    at += part.length;
  }
  const json = new TextEncoder().encode(JSON.stringify(header));
  const length = new Uint8Array(8);
  new DataView(length.buffer).setBigUint64(0, BigInt(json.length), true);
  return Buffer.concat([length, json, ...parts]);
}

const exchanged = (tensors: Readonly<Record<string, Stored>>, origin: Origin = 'state') =>
  exchangedTensors([readSafetensors(fileOf(tensors), 'm.safetensors')], 'm.safetensors', origin);
const singles = (...values: number[]): Uint8Array => new Uint8Array(Float32Array.from(values).buffer);

describe('the exchanged tensors of an external model', () => {
  it.each([
    ['model.embed_tokens.weight', 'embedding'],
    ['transformer.wte.weight', 'embedding'],
    ['transformer.wpe.weight', 'embedding'],
    ['gpt_neox.embed_out.weight', 'embedding'],
    ['bert.embeddings.word_embeddings.weight', 'embedding'],
    ['shared.weight', 'embedding'],
    ['lm_head.weight', 'embedding'],
    ['output.weight', 'embedding'],
    ['model.layers.3.self_attn.q_proj.weight', 'other'],
    ['bert.encoder.layer.0.output.dense.weight', 'other'],
    ['blocks.0.heads.1.key.weight', 'other'],
  ])('%s is merged as %s', (name, role) => {
    expect(exchanged({ [name]: { shape: [2, 3] } }).tensors).toMatchObject([{ name, role, rows: 2, elements: 6 }]);
  });

  it('does not treat a 1-D tensor in an embedding module as an embedding', () => {
    expect(exchanged({ 'embeddings.weight': { shape: [4] } }).tensors).toMatchObject([{ role: 'other' }]);
  });

  it('reads bfloat16 and float16 as float32', () => {
    const { sources } = exchanged({
      a: { type: 'BF16', shape: [2], bytes: Uint8Array.of(0x80, 0x3f, 0x00, 0xbf) },
      b: { type: 'F16', shape: [2], bytes: Uint8Array.of(0x00, 0x3c, 0x00, 0xb8) },
    });
    for (const name of ['a', 'b']) expect([...sources.get(name)!.read(0, 2)]).toEqual([1, -0.5]);
  });

  it('keeps scalars and excludes empty tensors', () => {
    const { tensors, notices } = exchanged({ temperature: { shape: [] }, none: { shape: [0, 4] } });
    expect(tensors).toEqual([{ name: 'temperature', shape: [], elements: 1, role: 'other' }]);
    expect(notices).toEqual([expect.stringMatching(/^These buffers are not trained .*: none\.$/)]);
  });

  it('excludes integers and buffers with a notice, and rejects quantized weights', () => {
    const norm = {
      'bn.weight': { shape: [2] },
      'bn.running_mean': { shape: [2] },
      'bn.num_batches_tracked': { type: 'I64', shape: [] },
      'h.0.attn.bias': { shape: [1, 1, 4, 4] },
    };
    const { tensors, notices } = exchanged(norm);
    expect(tensors.map(({ name }) => name)).toEqual(['bn.weight']);
    expect(notices[0]).toContain('bn.running_mean, bn.num_batches_tracked, h.0.attn.bias');
    for (const type of ['U8', 'F8_E4M3'])
      expect(() => exchanged({ 'a.weight': { type, shape: [4] } })).toThrow(/a\.weight is of type .*quantized/);
    expect(() => exchanged({ ids: { type: 'I64', shape: [4] } })).toThrow(/no floating-point tensor/);
  });

  it('trains a tied head once, under its PyTorch name', () => {
    const bytes = singles(1, 2, 3, 4);
    const tied = {
      'lm_head.weight': { shape: [2, 2], bytes },
      'model.embed_tokens.weight': { shape: [2, 2], bytes },
      'model.norm.weight': { shape: [4], bytes },
    };
    const { tensors, notices } = exchanged(tied);
    expect(tensors.map(({ name }) => name)).toEqual(['model.embed_tokens.weight', 'model.norm.weight']);
    expect(notices).toEqual([
      'lm_head.weight is tied to model.embed_tokens.weight and is trained under that name only.',
    ]);
    const untied = { ...tied, 'lm_head.weight': { shape: [2, 2], bytes: singles(1, 2, 3, 5) } };
    expect(exchanged(untied).tensors).toHaveLength(3);
    // Uploaded parameters are never deduplicated.
    expect(exchanged(tied, 'parameters').tensors).toHaveLength(3);
  });

  it('limits names to 512 characters and tensors to eight dimensions', () => {
    expect(exchanged({ ['n'.repeat(512)]: { shape: [1] } }).tensors[0]!.name).toHaveLength(512);
    expect(() => exchanged({ ['n'.repeat(513)]: { shape: [1] } })).toThrow(/the tensor name .* has 513 characters/);
    expect(() => exchanged({ deep: { shape: Array(9).fill(1) } })).toThrow(/more than 8 dimensions/);
  });
});

const segment = fc.stringMatching(/^[a-z_]{1,12}$|^[0-9]{1,2}$/);
const name = fc.array(segment, { minLength: 1, maxLength: 6 }).map((parts) => parts.join('.'));
const shape = fc.array(fc.integer({ min: 1, max: 5 }), { maxLength: 5 });
const models = fc.uniqueArray(fc.tuple(name, shape), { selector: ([each]) => each, minLength: 1, maxLength: 24 });

it('round-trips any valid tensors through the manifest, for any fragmentation', async () => {
  await fc.assert(
    fc.property(models, fc.nat(), (model, seed) => {
      let next = seed;
      const arrays = new Map(
        model.map(([each, dimensions]) => {
          const data = Float32Array.from({ length: elementsOf({ shape: dimensions }) }, () => next++ % 8191);
          return [each, { shape: dimensions, data }];
        }),
      );
      const file = readSafetensors(encodeSafetensors(arrays), 'm.safetensors');
      const { tensors, sources } = exchangedTensors([file], 'm.safetensors', 'parameters');
      const fragments = cutIntoFragments(tensors, 1 + (seed % tensors.length), 'balanced');
      const manifest = manifestSchema.parse(JSON.parse(JSON.stringify(manifestOf(fragments))));
      expect(manifestProblem(manifest, fragments.length)).toBeUndefined();
      const told = fragmentsIn(manifest);
      const back = new Map<string, unknown>();
      for (const [i, fragment] of told.entries()) {
        const own = new Map(
          fragment.tensors.map(({ name: each, elements }) => [each, sources.get(each)!.read(0, elements)]),
        );
        const packed = pack(fragments[i]!, own);
        for (const [each, data] of unpack(fragment, packed))
          back.set(each, { shape: [...shapeOf(fragment.tensors.find((tensor) => tensor.name === each)!)], data });
      }
      expect(back).toEqual(arrays);
    }),
  );
});
