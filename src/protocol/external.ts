import { HelioError } from '../util/errors.ts';
import type { Job } from './run-file.ts';

/** Models that only PyTorch knows: their run knows them as named arrays, and their islands bring the rest. */

export const isExternal = ({ model }: Pick<Job, 'model'>): boolean => model.architecture === 'external';

/** The code of a refusal: the run has no model yet, and its first island gives it. */
export const MODEL_AWAITED = 'HELIO-4010';

/** How to take part in such a run. */
const WITH_PYTORCH = 'Join it from a PyTorch training loop. docs/pytorch.md says how to install the Python package.';

/** For an island of this package, before anything is sent to it. */
export const onlyPyTorch = (): HelioError =>
  new HelioError(
    'HELIO-4006',
    'This run trains a model that only PyTorch knows, so that this island cannot take part.',
    WITH_PYTORCH,
  );
