/**
 * Shamir's secret sharing (How to share a secret, CACM 1979), bytewise over GF(2⁸) with the AES polynomial. Any
 * `threshold` shares determine the secret; fewer reveal nothing.
 */

const POLYNOMIAL = 0x11b;
/** Powers of the generator 3, repeated to avoid a modulo, and their logarithms. */
const POWERS = new Uint8Array(510);
const LOGARITHMS = new Uint8Array(256);
for (let exponent = 0, power = 1; exponent < 255; exponent++) {
  POWERS[exponent] = power;
  POWERS[exponent + 255] = power;
  LOGARITHMS[power] = exponent;
  const doubled = power << 1;
  power ^= doubled > 255 ? doubled ^ POLYNOMIAL : doubled;
}

const times = (a: number, b: number): number => (a === 0 || b === 0 ? 0 : POWERS[LOGARITHMS[a]! + LOGARITHMS[b]!]!);
const over = (a: number, b: number): number => (a === 0 ? 0 : POWERS[LOGARITHMS[a]! + 255 - LOGARITHMS[b]!]!);

/** A share and its holder's x coordinate, 1 to 255. */
export interface Share {
  readonly holder: number;
  readonly bytes: Uint8Array;
}

/** One share per holder x = 1, 2, …, in order and as long as the secret. `random` returns uniform bytes. */
export function split(
  secret: Uint8Array,
  threshold: number,
  holders: number,
  random: (bytes: number) => Uint8Array,
): readonly Uint8Array[] {
  // The polynomial's coefficients after the constant term, which is the secret.
  const rows = Array.from({ length: threshold - 1 }, () => random(secret.length));
  return Array.from({ length: holders }, (_, place) => {
    const share = new Uint8Array(secret.length);
    for (let i = 0; i < share.length; i++) {
      let value = 0;
      for (let row = rows.length - 1; row >= 0; row--) value = times(value ^ rows[row]![i]!, place + 1);
      share[i] = value ^ secret[i]!;
    }
    return share;
  });
}

/**
 * Lagrange interpolation at x = `at` from `threshold` shares. A wrong share gives a wrong result without an error.
 *
 * @param at must differ from every holder in `shares`
 */
export function valueAt(shares: readonly Share[], at: number): Uint8Array {
  const value = new Uint8Array(shares[0]!.bytes.length);
  const products = new Uint8Array(256);
  for (const { holder, bytes } of shares) {
    // This holder's Lagrange basis polynomial.
    const factor = shares.reduce(
      (product, other) =>
        other.holder === holder ? product : times(product, over(other.holder ^ at, other.holder ^ holder)),
      1,
    );
    for (let byte = 1; byte < 256; byte++) products[byte] = times(factor, byte);
    for (let i = 0; i < value.length; i++) value[i]! ^= products[bytes[i]!]!;
  }
  return value;
}

/** Reconstructs the secret from at least `threshold` correct shares. Other input gives meaningless bytes. */
export const combine = (shares: readonly Share[]): Uint8Array => valueAt(shares, 0);
