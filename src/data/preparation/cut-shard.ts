import { createHash } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { type ExampleSet, rowsOfSet, type Scaling } from '../../data/examples.ts';
import type { TokenizedText } from '../../data/text/tokenized-text.ts';
import { bytesPerTokenOf, encodeTokens } from '../../data/token-stream.ts';
import { BYTES_OF, DATA_PIECE_BYTES, type PieceArray, type ShardIndex } from '../../exchange/protocol/delivery.ts';

/**
 * Splits a shard into the pieces that are delivered to islands. Sending tokens costs no more than sending text, and
 * saves islands the tokenization: 4.7 MB of English novels gzip to 1.8 MB, and their tokens to 1.8 MB with a vocabulary
 * of 1,024, or 1.5 MB with 8,192.
 */

/** Receives the pieces in order, gzipped and uncompressed. */
export interface PieceSink {
  put(hash: string, packed: Uint8Array, content: Uint8Array): void;
}

/** An array that is read one piece at a time. */
interface Source {
  readonly type: PieceArray['type'];
  readonly length: number;
  readonly pieceLength: number;
  /** The bytes of `count` elements, starting at index `from`. */
  read(from: number, count: number): Uint8Array;
}

export function cutText(
  { tokens, documents }: TokenizedText,
  vocabularySize: number,
  packed: boolean,
  sink: PieceSink,
): ShardIndex {
  const width = bytesPerTokenOf(vocabularySize);
  return {
    kind: 'text',
    vocabularySize,
    tokens: cut(
      {
        type: width === 2 ? 'u16' : 'u32',
        length: tokens.length,
        pieceLength: DATA_PIECE_BYTES / width,
        read: (from, count) => encodeTokens(tokens.read(from, count), width),
      },
      sink,
    ),
    documents: packed
      ? null
      : cut(
          {
            type: 'f64',
            length: documents.length,
            pieceLength: DATA_PIECE_BYTES / 8,
            read: (from, count) => bytesOf(documents.slice(from, from + count)),
          },
          sink,
        ),
  };
}

/** @param pixels the scaling that islands apply to raw images; null for examples that are already scaled */
export function cutExamples(set: ExampleSet, rows: Uint32Array, pixels: Scaling | null, sink: PieceSink): ShardIndex {
  const { shape, outputs, numeric, features, targets } = rowsOfSet(set);
  const size = shape.reduce((product, d) => product * d, 1);
  const length = size + (numeric ? outputs : 1);
  const type = pixels === null ? 'f32' : 'u8';
  const maxLength = DATA_PIECE_BYTES / BYTES_OF[type];
  // An example may span several pieces, and is decoded once.
  let latest: { readonly index: number; readonly features: ArrayLike<number> } | undefined;
  const numberAt = (place: number): number => {
    const [index, column] = [Math.floor(place / length), place % length];
    if (column >= size) return targets(rows[index]!)[column - size]!;
    if (latest?.index !== index) latest = { index, features: features(rows[index]!) };
    // Restores the original pixel bytes exactly.
    return pixels === null ? latest.features[column]! : Math.round(255 * latest.features[column]!);
  };
  return {
    kind: 'examples',
    shape: [...shape],
    outputs,
    numeric,
    scaling: pixels === null ? null : { mean: [...pixels.mean], deviation: [...pixels.deviation] },
    rows: cut(
      {
        type,
        length: rows.length * length,
        // A download piece holds whole examples, unless one example is larger than a piece.
        pieceLength: length > maxLength ? maxLength : maxLength - (maxLength % length),
        read(from, count) {
          const numbers = pixels === null ? new Float32Array(count) : new Uint8Array(count);
          for (let i = 0; i < count; i++) numbers[i] = numberAt(from + i);
          return bytesOf(numbers);
        },
      },
      sink,
    ),
  };
}

function cut({ type, length, pieceLength, read }: Source, sink: PieceSink): PieceArray {
  const pieces: string[] = [];
  for (let at = 0; at < length; at += pieceLength) {
    const bytes = read(at, Math.min(pieceLength, length - at));
    const hash = createHash('sha256').update(bytes).digest('hex');
    sink.put(hash, gzipSync(bytes), bytes);
    pieces.push(hash);
  }
  return { type, length, pieceLength, pieces };
}

const bytesOf = ({ buffer, byteOffset, byteLength }: ArrayBufferView): Uint8Array =>
  new Uint8Array(buffer, byteOffset, byteLength);
