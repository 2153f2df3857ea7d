import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { MAX_LOSS_SCALE } from '../../../ml/training/loss-scaler.ts';
import type { TrainingEngine } from '../../../ml/training/training-engine.ts';
import { unpackHandedState } from './handed-state.ts';
import { impossibleState } from './optimizer-state.ts';

/**
 * Loads another island's optimizer state. The parameters and the position in the schedule stay as the host set them.
 *
 * @param ifNewer keeps the engine's own state if that has at least as many updates
 * @returns whether the state was loaded
 * @throws HelioError HELIO-4004 if training cannot produce this state; the engine is then unchanged
 */
export async function adoptOptimizerState(
  engine: Pick<TrainingEngine, 'save' | 'load'>,
  inner: Job['inner'],
  bytes: Uint8Array,
  ifNewer: boolean,
): Promise<boolean> {
  const own = await engine.save();
  const { age, lossScale, goodSteps, moments } = unpackHandedState(bytes, own.moments, inner);
  if (!Number.isInteger(age) || !Number.isInteger(goodSteps)) throw impossibleState('its step counts are not whole');
  requireBoundedSteps(moments, inner);
  if (ifNewer && age <= own.age) return false;
  const scaler =
    inner.precision === 'float16' ? { lossScale: Math.min(MAX_LOSS_SCALE, Math.max(1, lossScale)), goodSteps } : {};
  await engine.load({ ...own, ...scaler, age, moments, parameters: new Map() });
  return true;
}

/** Includes that of both moments to bfloat16, which is up to 0.6 %. */
const ROUNDING = 1.01;

/**
 * AdamW's step is m / √v. Both are averages of the same gradients, so the Cauchy–Schwarz inequality bounds it by
 * (1 − β₁) / √((1 − β₂)(1 − β₁² / β₂)). A forged state beyond that bound could move a parameter by any amount.
 */
function requireBoundedSteps(moments: ParameterArrays, { betas: [beta1, beta2], epsilon }: Job['inner']): void {
  if (beta1 ** 2 >= beta2) return;
  const maxRatio = (ROUNDING * (1 - beta1)) / Math.sqrt((1 - beta2) * (1 - beta1 ** 2 / beta2));
  for (const [name, mean] of moments) {
    if (!name.endsWith(':mean')) continue;
    const square = moments.get(name.replace(/mean$/, 'square'))!;
    // ε covers gradients whose square underflows.
    for (let i = 0; i < mean.length; i++)
      if (Math.abs(mean[i]!) > maxRatio * Math.sqrt(square[i]!) + epsilon)
        throw impossibleState(`${name} is too large for its second moment`);
  }
}
