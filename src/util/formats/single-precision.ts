/** Single-precision numbers, which have up to 17 digits once they are widened to doubles: 0.1 is 0.10000000149011612. */

/** The fewest digits that identify a single-precision number, as NumPy prints it. */
export function shortestSingle(value: number): number {
  for (let digits = 1; digits < 9; digits++) {
    const short = Number(value.toPrecision(digits));
    if (Math.fround(short) === value) return short;
  }
  return Number(value.toPrecision(9));
}

/** For a number of unknown type. A double with this many digits is hardly ever a single by chance. */
export const withOwnDigits = (value: number): number =>
  Math.fround(value) === value && Number(value.toPrecision(12)) !== value && !Number.isInteger(value)
    ? shortestSingle(value)
    : value;
