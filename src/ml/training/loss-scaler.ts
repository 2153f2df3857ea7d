import { HelioError } from '../../util/errors.ts';
import type { FloatType } from '../engine/ir/ir.ts';
import type { TrainerState } from './trainer-types.ts';

/** Consecutive non-finite steps after which training counts as diverged. */
const MAX_SKIPPED = 10;
const FIRST_LOSS_SCALE = 2 ** 15;
export const MAX_LOSS_SCALE = 2 ** 24;
/** Successful steps after which the loss scale doubles. */
const GROWTH_STEPS = 200;

type ScalerState = Pick<TrainerState, 'lossScale' | 'goodSteps'>;

/**
 * Dynamic loss scaling for float16 (arXiv 1710.03740), like PyTorch's `GradScaler`. In other precisions the scale is 1.
 * Steps that are not finite at a scale of 1 are not overflows that scaling could avoid, and count as divergence.
 */
export class LossScaler {
  readonly #isDynamic: boolean;
  #scale: number;
  #goodSteps = 0;
  #skippedInARow = 0;

  constructor(precision: FloatType | undefined) {
    this.#isDynamic = precision === 'float16';
    this.#scale = this.#isDynamic ? FIRST_LOSS_SCALE : 1;
  }

  /** The factor on the loss, and therefore on the gradients. A power of two. */
  get scale(): number {
    return this.#scale;
  }

  recordGoodStep(): void {
    this.#skippedInARow = 0;
    if (!this.#isDynamic) return;
    this.#goodSteps++;
    if (this.#goodSteps % GROWTH_STEPS === 0) this.#scale = Math.min(MAX_LOSS_SCALE, this.#scale * 2);
  }

  /** Halves the scale after an overflow. @returns false if it is already 1 */
  lower(): boolean {
    if (this.#scale <= 1) return false;
    this.#scale /= 2;
    this.#goodSteps = 0;
    return true;
  }

  /** @throws HelioError HELIO-2002 after too many consecutive skipped steps */
  recordSkippedStep(step: number, loss: number, gradNorm: number): void {
    if (this.lower()) return;
    this.#skippedInARow++;
    if (this.#skippedInARow < MAX_SKIPPED) return;
    throw new HelioError(
      'HELIO-2002',
      `Training diverged: ${MAX_SKIPPED} steps in a row up to step ${step} had a loss or gradient that is not finite (loss ${loss}, gradient norm ${gradNorm}).`,
      'Lower inner.learningRate (and inner.adamLearningRate), or lengthen inner.warmupSteps; the parameters are still those from before.',
    );
  }

  save(): ScalerState {
    return { lossScale: this.#scale, goodSteps: this.#goodSteps };
  }

  load({ lossScale, goodSteps }: ScalerState): void {
    this.#scale = lossScale;
    this.#goodSteps = goodSteps;
  }
}
