import { HelioError } from '../../../util/errors.ts';
import type { Job } from './run-file.ts';
import { runKindOf } from './run-kind.ts';

/** Whether the model is defined by the islands' own PyTorch code. The coordinator sees only named tensors. */
export const isExternal = ({ model }: Pick<Job, 'model'>): boolean => runKindOf({ model }).name === 'external';

const WITH_PYTORCH =
  'Join it from a PyTorch training loop. docs/guides/pytorch.md says how to install the Python package.';

/** The error for a built-in island that tries to join a run with an external model. */
export const onlyPyTorch = (): HelioError =>
  new HelioError(
    'HELIO-4006',
    'This run trains an external PyTorch model, which this island cannot train.',
    WITH_PYTORCH,
  );
