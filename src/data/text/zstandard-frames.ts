import { closeSync, fstatSync, openSync, readSync } from 'node:fs';

// A Zstandard file may consist of several frames (from pzstd, or `cat a.zst b.zst`). Node's decompressor silently stops
// after the first, so the frames are found from their frame and block headers (RFC 8878, section 3.1) and
// decompressed separately.

const MAGIC = 0xfd2fb528;
/** Frames with the magic numbers 0x184d2a50 to 0x184d2a5f hold no data. */
const SKIPPABLE = 0x184d2a5;

interface Frame {
  readonly begin: number;
  readonly end: number;
}

/** @throws Error if the file is not Zstandard, or is truncated */
export function* zstandardFrames(file: string): Generator<Frame> {
  const descriptor = openSync(file, 'r');
  try {
    const { size } = fstatSync(descriptor);
    const bytes = (at: number, count: number): number => {
      if (at + count > size) throw new Error('it is truncated');
      const buffer = Buffer.alloc(count);
      readSync(descriptor, buffer, 0, count, at);
      return buffer.readUIntLE(0, count);
    };
    for (let begin = 0; begin < size;) {
      const magic = bytes(begin, 4);
      if (magic >>> 4 === SKIPPABLE) {
        begin += 8 + bytes(begin + 4, 4);
        continue;
      }
      if (magic !== MAGIC) throw new Error(`no frame begins at byte ${begin}`);
      const end = frameEnd(begin, bytes);
      if (end > size) throw new Error('it is truncated');
      yield { begin, end };
      begin = end;
    }
  } finally {
    closeSync(descriptor);
  }
}

function frameEnd(begin: number, bytes: (at: number, count: number) => number): number {
  const flags = bytes(begin + 4, 1);
  const isSingleSegment = (flags & 0x20) !== 0;
  const dictionaryBytes = [0, 1, 2, 4][flags & 3]!;
  const contentBytes = [isSingleSegment ? 1 : 0, 2, 4, 8][flags >> 6]!;
  const checksumBytes = (flags & 4) === 0 ? 0 : 4;
  let at = begin + 5 + (isSingleSegment ? 0 : 1) + dictionaryBytes + contentBytes;
  for (;;) {
    const header = bytes(at, 3);
    const [isLast, kind, size] = [(header & 1) === 1, (header >> 1) & 3, header >> 3];
    if (kind === 3) throw new Error(`the block at byte ${at} has an unknown type`);
    // An RLE block stores one byte; its size field is the repeat count.
    at += 3 + (kind === 1 ? 1 : size);
    if (isLast) return at + checksumBytes;
  }
}
