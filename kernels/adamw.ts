/**
 * Fused AdamW and SGD updates in AssemblyScript, for WebAssembly with SIMD. `npm run kernels` compiles this file into
 * src/ml/training/adamw-wasm.ts. Rationale: docs/design/decisions.md.
 *
 * Each call processes at most 4,096 values at fixed memory addresses.
 */

/**
 * Addresses of buffers of 4,096 floats. They start mid-page to avoid 4K aliasing (see codecs.ts), and are staggered so
 * that they map to different cache sets.
 */
export const PARAMETER: u32 = 4_096 + 1_536;
export const GRADIENT: u32 = PARAMETER + 16_384 + 256;
export const MEAN: u32 = GRADIENT + 16_384 + 256;
export const SQUARE: u32 = MEAN + 16_384 + 256;

// @ts-ignore: decorator
@inline
const SMALLEST_NORMAL: f32 = 1.1754943508222875e-38;

/** Flushes denormals to zero, as ONNX Runtime does. CPUs take about a hundred times longer on them. */
// @ts-ignore: decorator
@inline
function normal(x: v128): v128 {
  return v128.and(x, f32x4.ge(f32x4.abs(x), f32x4.splat(SMALLEST_NORMAL)));
}

/** Bit-identical to `updateGraph` in src/ml/training/optimizer.ts: the operations are in the same order. */
export function adamw(
  count: u32,
  beta1: f32,
  fresh1: f32,
  beta2: f32,
  fresh2: f32,
  root: f32,
  floor: f32,
  keep: f32,
): void {
  for (let i: u32 = 0; i < 4 * count; i += 16) {
    const gradient = v128.load(GRADIENT + i);
    const mean = normal(
      f32x4.add(
        f32x4.mul(v128.load(MEAN + i), f32x4.splat(beta1)),
        f32x4.mul(gradient, f32x4.splat(fresh1)),
      ),
    );
    const fresh = f32x4.mul(f32x4.mul(gradient, gradient), f32x4.splat(fresh2));
    const square = normal(f32x4.add(f32x4.mul(v128.load(SQUARE + i), f32x4.splat(beta2)), fresh));
    const denominator = f32x4.add(f32x4.mul(f32x4.sqrt(square), f32x4.splat(root)), f32x4.splat(floor));
    const kept = f32x4.mul(v128.load(PARAMETER + i), f32x4.splat(keep));
    v128.store(PARAMETER + i, f32x4.sub(kept, f32x4.div(mean, denominator)));
    v128.store(MEAN + i, mean);
    v128.store(SQUARE + i, square);
  }
}

/** SGD without momentum, proximal term or correction, which halves the memory traffic. */
export function plainSgd(count: u32, gradientFactor: f32, rate: f32, keep: f32): void {
  for (let i: u32 = 0; i < 4 * count; i += 16) {
    const step = f32x4.mul(f32x4.mul(v128.load(GRADIENT + i), f32x4.splat(gradientFactor)), f32x4.splat(rate));
    const kept = f32x4.mul(v128.load(PARAMETER + i), f32x4.splat(keep));
    v128.store(PARAMETER + i, normal(f32x4.sub(kept, step)));
  }
}

/** What the {@link SQUARE} buffer holds in an SGD step: nothing (0), the FedProx anchor, or the SCAFFOLD correction. */
const ANCHOR: u32 = 1;
const CORRECTION: u32 = 2;

/** SGD, bit-identical to `updateGraph`. The momentum is in the {@link MEAN} buffer. */
export function sgd(
  count: u32,
  gradientFactor: f32,
  rate: f32,
  keep: f32,
  momentum: f32,
  nesterov: u32,
  aside: u32,
  proximal: f32,
): void {
  for (let i: u32 = 0; i < 4 * count; i += 16) {
    const parameter = v128.load(PARAMETER + i);
    let gradient = normal(f32x4.mul(v128.load(GRADIENT + i), f32x4.splat(gradientFactor)));
    if (aside == ANCHOR) {
      const apart = normal(f32x4.sub(parameter, v128.load(SQUARE + i)));
      gradient = normal(f32x4.add(gradient, normal(f32x4.mul(apart, f32x4.splat(proximal)))));
    } else if (aside == CORRECTION) gradient = normal(f32x4.add(gradient, v128.load(SQUARE + i)));
    const before = normal(f32x4.mul(v128.load(MEAN + i), f32x4.splat(momentum)));
    const buffer = normal(f32x4.add(before, gradient));
    const ahead = normal(f32x4.add(gradient, normal(f32x4.mul(buffer, f32x4.splat(momentum)))));
    const step = normal(f32x4.mul(nesterov ? ahead : buffer, f32x4.splat(rate)));
    v128.store(PARAMETER + i, normal(f32x4.sub(normal(f32x4.mul(parameter, f32x4.splat(keep))), step)));
    v128.store(MEAN + i, buffer);
  }
}
