/** Installs MLflow from PyPI into an environment of its own, for test/real/trackers.test.ts. */
import { pythonProgram } from './own-environment.mjs';

const { find, main } = pythonProgram('mlflow', ['mlflow==3.19.0']);
export const findMlflowPython = find;

if (import.meta.main ?? process.argv[1] === import.meta.filename) main();
