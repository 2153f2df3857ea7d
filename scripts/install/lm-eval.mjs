/** Installs lm-eval beside PyTorch in `.heliotrope/python`, for test/real/lm-eval.test.ts. */
import { preparePython } from './python.mjs';

const python = preparePython(['torch', 'hf'], ['lm-eval==0.4.13']);
if (python === undefined) process.exitCode = 1;
else process.stdout.write(`lm-eval is in ${python}\n`);
