import { HelioError } from '../../util/errors.ts';
import type { Frame } from './frames.ts';

/** The elements [begin, end) that a rank holds of each tensor (python/src/heliotrope/engine/tensors.py). */
type Extents = Readonly<Record<string, readonly [begin: number, end: number, elements: number]>>;
type Pieces = readonly (readonly [name: string, begin: number, end: number])[];
type Spans = readonly (readonly [offset: number, length: number])[];

const FLOAT_BYTES = Float32Array.BYTES_PER_ELEMENT;

/** Which rank holds which elements, so that callers address whole tensors however Python shards them. */
export class Shards {
  /** By rank. Empty if every rank holds the whole model. */
  readonly #extents = new Map<number, Extents>();

  /** Reads the reply to `create`, and ignores others. */
  learn(rank: number, { extents }: Frame['header']): void {
    if (extents === null) this.#extents.delete(rank);
    else if (extents !== undefined) this.#extents.set(rank, extents as Extents);
  }

  /** Replicas all get a request, unless it sets `firstRank`. Shards get one with `pieces` only if they hold a part. */
  ranksFor(header: Frame['header'], count: number): readonly number[] {
    const all = Array.from({ length: count }, (_, rank) => rank);
    if (this.#extents.size === 0) return header.firstRank === true ? [0] : all;
    const pieces = header.pieces as Pieces | undefined;
    const holds = (extents: Extents): boolean =>
      pieces?.some(([name, begin, end]) => Math.max(begin, extents[name]![0]) < Math.min(end, extents[name]![1])) ??
      true;
    const holders = all.filter((rank) => holds(this.#extents.get(rank)!));
    return holders.length > 0 ? holders : [0];
  }
}

/**
 * The first reply. If the replies are parts of one float32 array, its payload is the whole array.
 * @throws HelioError HELIO-2005 if no rank sent some of the elements
 */
export function joinReplies(replies: readonly Frame[]): Frame {
  const { header, payload } = replies[0]!;
  if (header.spans === undefined) return replies[0]!;
  const wholeBytes = FLOAT_BYTES * (header.length as number);
  if (payload.length === wholeBytes) return replies[0]!;
  const sentBytes = replies.reduce((sum, reply) => sum + reply.payload.length, 0);
  if (sentBytes < wholeBytes)
    throw new HelioError('HELIO-2005', `PyTorch’s ranks sent ${sentBytes} of ${wholeBytes} bytes.`, 'Report this.');
  const whole = new Uint8Array(wholeBytes);
  for (const reply of replies) {
    let at = 0;
    for (const [offset, length] of reply.header.spans as Spans) {
      whole.set(reply.payload.subarray(at, at + FLOAT_BYTES * length), FLOAT_BYTES * offset);
      at += FLOAT_BYTES * length;
    }
  }
  return { header, payload: whole };
}
