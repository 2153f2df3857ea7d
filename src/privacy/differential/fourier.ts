/** Complex numbers: real and imaginary parts. */
export interface Complex {
  readonly real: Float64Array;
  readonly imaginary: Float64Array;
}

/**
 * In-place FFT (Cooley and Tukey 1965). The length must be a power of two. Applying it twice reverses the input and
 * scales it by the length.
 */
export function fourier({ real, imaginary }: Complex): void {
  const count = real.length;
  for (let i = 1, reversed = 0; i < count; i++) {
    let bit = count >> 1;
    for (; (reversed & bit) !== 0; bit >>= 1) reversed ^= bit;
    reversed ^= bit;
    if (i >= reversed) continue;
    [real[i], real[reversed]] = [real[reversed]!, real[i]!];
    [imaginary[i], imaginary[reversed]] = [imaginary[reversed]!, imaginary[i]!];
  }
  const cosines = Float64Array.from({ length: count / 2 }, (_, i) => Math.cos((2 * Math.PI * i) / count));
  const sines = Float64Array.from({ length: count / 2 }, (_, i) => -Math.sin((2 * Math.PI * i) / count));
  for (let half = 1; half < count; half *= 2) {
    const stride = count / (2 * half);
    for (let begin = 0; begin < count; begin += 2 * half) {
      for (let i = begin, k = 0; i < begin + half; i++, k += stride) {
        const other = i + half;
        const x = real[other]! * cosines[k]! - imaginary[other]! * sines[k]!;
        const y = real[other]! * sines[k]! + imaginary[other]! * cosines[k]!;
        real[other] = real[i]! - x;
        imaginary[other] = imaginary[i]! - y;
        real[i]! += x;
        imaginary[i]! += y;
      }
    }
  }
}
