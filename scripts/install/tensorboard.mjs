/** Installs TensorBoard from PyPI into an environment of its own, for test/coordinator/run/trackers/tensorboard.test.ts. */
import { pythonProgram } from './own-environment.mjs';

const { find, main } = pythonProgram('tensorboard', ['tensorboard==2.22.0']);
export const findTensorBoardPython = find;

if (import.meta.main ?? process.argv[1] === import.meta.filename) main();
