/** A sequence of token ids. A token with the {@link MASKED} bit is an input, but not a loss target. */
export interface TokenStream {
  readonly length: number;
  /** Copies `count` tokens from index `from`. The range must be within the stream. */
  read(from: number, count: number): Uint32Array;
  /** Closes the underlying file, if any. */
  close?(): void;
}

/** Marks a token that is not a loss target, such as a prompt token (label −100 in `transformers`). */
export const MASKED = 0x8000_0000;
export const idOf = (token: number): number => (token & 0x7fff_ffff) >>> 0;
export const isMasked = (token: number): boolean => token >= MASKED;

const READ_TOKENS = 2 ** 20;
/** Counts the unmasked tokens. */
export function targetsIn(tokens: TokenStream): number {
  let count = 0;
  for (let at = 0; at < tokens.length; at += READ_TOKENS)
    for (const id of tokens.read(at, Math.min(READ_TOKENS, tokens.length - at))) if (!isMasked(id)) count++;
  return count;
}

/** The ids that occur in a short stream, as targets or not. */
export const distinctIds = (tokens: TokenStream): ReadonlySet<number> =>
  new Set(tokens.read(0, tokens.length).map(idOf));

export const streamOf = (tokens: Uint32Array): TokenStream => ({
  length: tokens.length,
  read: (from, count) => tokens.slice(from, from + count),
});

/** The storage format: little-endian uint32, or uint16 with the mask in its highest bit. */
export function encodeTokens(tokens: Uint32Array, bytesPerToken: 2 | 4): Uint8Array {
  if (bytesPerToken === 4) return new Uint8Array(tokens.buffer, tokens.byteOffset, tokens.byteLength);
  const narrow = new Uint16Array(tokens.length);
  for (let i = 0; i < tokens.length; i++) narrow[i] = idOf(tokens[i]!) + (isMasked(tokens[i]!) ? 0x8000 : 0);
  return new Uint8Array(narrow.buffer);
}

export function decodeTokens(stored: Uint16Array | Uint32Array): Uint32Array {
  if (stored instanceof Uint32Array) return stored;
  const tokens = new Uint32Array(stored);
  for (let i = 0; i < tokens.length; i++) if (tokens[i]! >= 0x8000) tokens[i] = (tokens[i]! & 0x7fff) + MASKED;
  return tokens;
}

export const bytesPerTokenOf = (vocabularySize: number): 2 | 4 => (vocabularySize <= 0x8000 ? 2 : 4);
