import { addPayload, chunkBounds, cutIntoChunks } from '../../../src/exchange/outer/chunks.ts';
import { encodeNumbers } from '../../../src/exchange/outer/codecs/numbers.ts';
import { cryptPiece, offerHash, peerToken, piecePath, sumCodecOf } from '../../../src/exchange/protocol/butterfly.ts';
import { contentHash } from '../../../src/exchange/protocol/hash.ts';
import { identityFromPem, updateText } from '../../../src/exchange/protocol/identity.ts';

/** Test vectors for an all-reduce of two islands: their offers, an encrypted piece, and a reduced chunk. */

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const ELEMENTS = 600;
const RUN = 'demo-00000000';
const KEY = Buffer.from(Uint8Array.from({ length: 32 }, (_, i) => i)).toString('base64url');

/** Multiples of 1/16, which are exact on every machine. */
const numbers = (seed: number): Float32Array =>
  Float32Array.from({ length: ELEMENTS }, (_, i) => (((seed * i) % 37) - 18) / 16);

export async function butterfly(testKey: string) {
  const identity = await identityFromPem(testKey);
  const islands = [5, 7].map((seed) => {
    const payload = encodeNumbers('int4', numbers(seed));
    return { seed, payload, chunks: cutIntoChunks('int4', ELEMENTS, payload, 2) };
  });
  const offers = await Promise.all(
    islands.map(async ({ seed, payload, chunks }) => {
      const offered = await Promise.all(
        chunks.map(async ({ payload: chunk, squares }) => ({ hash: await contentHash(chunk), squares })),
      );
      const counts = { fragment: 0, version: 3, round: 4, steps: 20, tokens: 20_480 };
      const hash = await offerHash(offered);
      const signature = await identity.sign(updateText(RUN, { ...counts, form: 'update', codec: 'int4' }, hash));
      const offer = { kind: 'offer', ...counts, codec: 'int4', chunks: offered, signature };
      return { seed, payload: hex(payload), chunks: chunks.map((chunk) => hex(chunk.payload)), hash, offer };
    }),
  );
  const { begin, end } = chunkBounds(ELEMENTS, 2, 1);
  const sum = new Float32Array(end - begin);
  for (const { chunks } of islands) addPayload(sum, 'int4', chunks[1]!.payload, 0.5);
  const [piece] = islands[0]!.chunks;
  const name = offers[0]!.offer.chunks[0]!.hash;
  return {
    about: `Fragments of ${ELEMENTS} elements in int4, in two chunks. Element i is ((seed · i) mod 37 − 18) / 16. The key is the bytes 0 to 31.`,
    offers,
    sum: { chunk: 1, begin, end, scale: 0.5, codec: sumCodecOf('int4'), payload: hex(encodeNumbers('int8', sum)) },
    piece: {
      key: KEY,
      path: piecePath(name),
      authorization: `Bearer ${await peerToken(KEY)}`,
      body: hex(await cryptPiece(KEY, name, piece!.payload)),
      fromByte16: hex(await cryptPiece(KEY, name, piece!.payload.subarray(16), 16)),
    },
  };
}
