/** GPT-2 maps every byte to a printable character. These bytes map to themselves, and the others to U+0100 onward. */
const printable = (byte: number): boolean =>
  (byte >= 0x21 && byte <= 0x7e) || (byte >= 0xa1 && byte <= 0xac) || byte >= 0xae;

/** All bytes in GPT-2's id order: printable ones first. */
export function byteOrder(): readonly number[] {
  const bytes = Array.from({ length: 256 }, (_, byte) => byte);
  return [...bytes.filter(printable), ...bytes.filter((byte) => !printable(byte))];
}

/** The character of each byte value. */
const SYMBOLS: readonly string[] = (() => {
  const symbols: string[] = [];
  let next = 0x100;
  for (const byte of byteOrder()) symbols[byte] = String.fromCodePoint(printable(byte) ? byte : next++);
  return symbols;
})();

const BYTES: ReadonlyMap<string, number> = new Map(SYMBOLS.map((symbol, byte) => [symbol, byte]));

const encoder = new TextEncoder();

export const byteSymbol = (byte: number): string => SYMBOLS[byte]!;

/** Maps a text's UTF-8 bytes to their characters. */
export function byteSymbols(text: string): string {
  let symbols = '';
  for (const byte of encoder.encode(text)) symbols += SYMBOLS[byte];
  return symbols;
}

/** The inverse of `byteSymbols`. A token with any other character is encoded as plain UTF-8. */
export function bytesOfSymbols(token: string): Uint8Array {
  const bytes: number[] = [];
  for (const symbol of token) {
    const byte = BYTES.get(symbol);
    if (byte === undefined) return encoder.encode(token);
    bytes.push(byte);
  }
  return Uint8Array.from(bytes);
}
