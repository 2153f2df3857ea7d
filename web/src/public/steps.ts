import { type StepScale, stepScaleOf } from '../../../src/api/schemas/progress.ts';
import type { PublicRun } from '../../../src/api/schemas/public-run.ts';

export const publicStepScale = ({ runStep, steps, progress }: PublicRun): StepScale =>
  stepScaleOf({ runStep, steps: steps ?? runStep, progress });
