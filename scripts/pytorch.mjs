/**
 * Installs PyTorch and what trains with it from PyPI into `.heliotrope/python`: for PyTorch islands on this machine, their tests, `npm run bench engine`, and
 * as an independent reader of the models that are saved here. It takes some gigabytes.
 */
import { preparePython } from './python.mjs';

const python = preparePython('[torch,hf,lightning]', ['peft', 'timm']);
if (python === undefined) process.exitCode = 1;
else process.stdout.write(`PyTorch is in ${python}\n`);
