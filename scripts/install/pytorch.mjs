/**
 * Installs PyTorch and related training libraries from PyPI into `.heliotrope/python` (several GB). They are used by
 * local PyTorch islands, their tests and benchmarks, and as independent references.
 */
import { PACKAGES } from '../../src/accelerator/install/builds.ts';
import { preparePython } from './python.mjs';

/** What the tests compare with. */
const REFERENCES = ['math-verify==0.9.0', 'timm', 'trl==1.20.0'];

const python = preparePython('[torch,hf,lightning]', [...PACKAGES, ...REFERENCES]);
if (python === undefined) process.exitCode = 1;
else process.stdout.write(`PyTorch is in ${python}\n`);
