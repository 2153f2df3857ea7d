/**
 * Installs PyTorch and related training libraries from PyPI into `.heliotrope/python` (several GB). They are used by
 * local PyTorch islands, their tests, `npm run bench engine`, and as an independent reader of exported models.
 */
import { preparePython } from './python.mjs';

const python = preparePython('[torch,hf,lightning]', ['peft', 'timm']);
if (python === undefined) process.exitCode = 1;
else process.stdout.write(`PyTorch is in ${python}\n`);
