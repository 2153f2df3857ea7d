import { createHash } from 'node:crypto';
import { decodeAll } from '../../../src/exchange/outer/codecs/codec.ts';
import { codecFor } from '../../../src/exchange/outer/codecs/index.ts';
import { packUpdate, packWhole } from '../../../src/exchange/outer/encoded-fragment.ts';
import { fragmentsIn } from '../../../src/exchange/outer/fragments/fragments.ts';
import type { CodecName } from '../../../src/exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../../src/exchange/protocol/frame.ts';
import type { Manifest } from '../../../src/exchange/protocol/manifest.ts';
import { type ExchangeSettings, FragmentExchange } from '../../../src/island/core/fragment-exchange.ts';

/**
 * Test vectors for an island's fragment exchange, call by call. Inputs are given by seed and results by SHA-256, to
 * keep the file small.
 */

const MANIFEST: Manifest = {
  tensors: [
    { name: 'weight', shape: [20, 30], role: 'other', fragment: 0, offset: 0 },
    { name: 'bias', shape: [17], role: 'other', fragment: 0, offset: 600 },
    // Larger than one top-k group, and not a multiple of the block size.
    { name: 'embedding', shape: [4_500], role: 'embedding', fragment: 1, offset: 0 },
  ],
};
const FRAGMENTS = fragmentsIn(MANIFEST);
const CALLS = 24;
/** The methods that are called at random. */
const CALLED = [
  'contribute',
  'contribute',
  'contribute',
  'contribute',
  'receive',
  'receive',
  'receive',
  'rebase',
  'rebase',
  'show',
  'reset',
  'reload',
] as const;
const DOWN = ['parameters', 'int8', 'f32', 'top-1/8+int4'] as const;

/** Values that are exact in float32, with ties in magnitude, zeros, and seven powers of two. */
const numbersOf = (seed: number, elements: number): Float32Array =>
  Float32Array.from({ length: elements }, (_, i) => (((seed * (i + 1) ** 2) % 1_009) - 504) / 2 ** (10 + (i % 7)));

const hashOf = (bytes: Uint8Array | Float32Array): string =>
  createHash('sha256')
    .update(new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.byteLength))
    .digest('hex');

/** Only the decoding of low-rank factors is specified; senders may compute them in any way. */
export function factored() {
  const codec = codecFor('low-rank-3+int4', FRAGMENTS[0]!);
  const { payload } = encoded(codec.name, 0, 5);
  return {
    codec: codec.name,
    shapes: FRAGMENTS[0]!.tensors.map(({ shape }) => shape),
    payload: Buffer.from(payload).toString('hex'),
    sha256: hashOf(decodeAll(codec, payload)),
  };
}

export const exchange = () => ({
  about:
    'Calls of an island’s side of the exchange, one after the other. Number i, from 0 on, of an array with a seed is ((seed · (i + 1)² mod 1009) − 504) / 2^(10 + i mod 7). In the beginning all fragments have the seed 1. `receive` is given those numbers as `parameters`, or as an update in the named codec. `sha256` is of the payload that a contribution has, of the parameters that were received, or of each fragment’s residual after what was saved is loaded again.',
  manifest: MANIFEST,
  runs: (
    [
      ['f32', 0],
      ['f32', 2],
      ['int8', 0],
      ['int4', 2],
      ['top-1/8+int4', 0],
      ['int2', 0, false],
    ] as const
  ).map(([upCodec, maxStaleness, errorFeedback = true], run) => ({
    upCodec,
    maxStaleness,
    errorFeedback,
    calls: callsOf({ upCodec, maxStaleness, errorFeedback }, run + 1),
  })),
});

function callsOf(settings: ExchangeSettings, seed: number) {
  // The Lehmer generator, as in C++ `minstd_rand`.
  let state = seed;
  const draw = (below: number): number => {
    state = (state * 48_271) % 2_147_483_647;
    return state % below;
  };
  const island = new FragmentExchange(
    FRAGMENTS,
    settings,
    FRAGMENTS.map(({ elements }) => numbersOf(1, elements)),
  );
  const rounds = FRAGMENTS.map(() => 0);
  const versions: number[][] = FRAGMENTS.map(() => [0]);
  return Array.from({ length: CALLS }, (_, i) => {
    const fragment = draw(FRAGMENTS.length);
    const { elements } = FRAGMENTS[fragment]!;
    const numbers = 2 + draw(1_000);
    // The island's latest update was either merged or too late.
    const round = rounds[fragment]! - draw(2);
    const version = i + 1;
    switch (CALLED[draw(CALLED.length)]) {
      case 'contribute': {
        const own = numbersOf(numbers, elements);
        const { form, payload } = island.contribute(fragment, own, ++rounds[fragment]!);
        return { call: 'contribute', fragment, numbers, round: rounds[fragment]!, form, sha256: hashOf(payload) };
      }
      case 'receive': {
        // A run with a dense upload codec may have slices, which only dense codecs can encode.
        const codec = DOWN[draw(DOWN.length - (settings.upCodec.startsWith('top-') ? 0 : 1))]!;
        versions[fragment]!.push(version);
        const parameters = island.receive(fragment, version, encoded(codec, fragment, numbers), round);
        return { call: 'receive', fragment, version, numbers, codec, round, sha256: hashOf(parameters) };
      }
      case 'rebase': {
        const to = versions[fragment]!.at(-1 - draw(2)) ?? 0;
        island.rebase(fragment, to);
        return { call: 'rebase', fragment, version: to };
      }
      case 'show':
        versions[fragment]!.push(version);
        island.show(fragment, version, numbersOf(numbers, elements), round);
        return { call: 'show', fragment, version, numbers, round };
      case 'reset':
        island.reset(fragment, numbersOf(numbers, elements), round);
        return { call: 'reset', fragment, numbers, round };
      default:
        island.load(island.save());
        return { call: 'reload', sha256: island.save().residuals.map(hashOf) };
    }
  });
}

function encoded(name: CodecName | 'parameters', fragment: number, seed: number): EncodedFragment {
  const layout = FRAGMENTS[fragment]!;
  const parameters = numbersOf(seed, layout.elements);
  if (name === 'parameters') return packWhole(parameters);
  const [base, residual] = [new Float32Array(layout.elements), new Float32Array(layout.elements)];
  const codec = codecFor(name, layout);
  const memory = new Float32Array(codec.memoryElements);
  return packUpdate(codec, { parameters, base, residual, sign: 1, memory }).encoded;
}
