/** Wire encodings of float32 values. `outer/codecs` implements them; docs/reference/protocol.md specifies them bit by bit. */
export const NUMBER_CODECS = ['f32', 'f16', 'bf16', 'int8', 'int4', 'e3m0', 'int2', 'sign'] as const;
/** A dense, element-wise codec. */
export type NumberCodecName = (typeof NUMBER_CODECS)[number];

/** A full codec name: dense (`int4`), top-k sparsified (`top-1/64+int4`), or low-rank (`low-rank-8+int4`). */
export type CodecName =
  NumberCodecName | `top-1/${number}+${NumberCodecName}` | `low-rank-${number}+${NumberCodecName}`;

export const CODEC_PATTERN =
  /^(?:top-1\/([2-9]|[1-9]\d|[1-9]\d{2}|[1-3]\d{3}|40[0-8]\d|409[0-6])\+|low-rank-([1-9]|[1-9]\d|1\d{2}|2[0-4]\d|25[0-6])\+)?(f32|f16|bf16|int8|int4|e3m0|int2|sign)$/;

export type CodecParts =
  | { readonly kind: 'numbers'; readonly numbers: NumberCodecName }
  /** Keeps the largest 1/`oneIn` of the values in each block of 4,096. */
  | { readonly kind: 'top'; readonly oneIn: number; readonly numbers: NumberCodecName }
  | { readonly kind: 'low-rank'; readonly rank: number; readonly numbers: NumberCodecName };

/** Parses a codec name. The caller must have checked it against {@link CODEC_PATTERN}. */
export function codecParts(name: CodecName): CodecParts {
  const [, oneIn, rank, numbers] = CODEC_PATTERN.exec(name)!;
  const plain = numbers as NumberCodecName;
  if (oneIn !== undefined) return { kind: 'top', oneIn: Number(oneIn), numbers: plain };
  if (rank !== undefined) return { kind: 'low-rank', rank: Number(rank), numbers: plain };
  return { kind: 'numbers', numbers: plain };
}
