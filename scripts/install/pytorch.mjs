/**
 * Installs PyTorch, related training libraries and the Python test tools from PyPI into `.heliotrope/python` (several
 * GB). They are used by local islands, tests and benchmarks, and as independent references.
 */
import { PACKAGES } from '../../src/ml/accelerator/install/builds.ts';
import { PYTHON, preparePython } from './python.mjs';

export { PYTHON };

/** What the tests compare with. */
const REFERENCES = ['math-verify==0.9.0', 'openai==3.80.0', 'opacus==1.6.0', 'timm', 'trl==1.21.1'];
const TOOLS = ['mypy', 'pytest', 'ruff'];

/** @returns {boolean} whether it succeeded */
export const installPyTorch = () =>
  preparePython(['torch', 'hf', 'lightning'], [...PACKAGES, ...REFERENCES, ...TOOLS]) !== undefined;

if (import.meta.main) {
  if (installPyTorch()) process.stdout.write(`PyTorch is in ${PYTHON}\n`);
  else process.exitCode = 1;
}
