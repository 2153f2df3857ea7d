/**
 * Installs DeepSpeed from PyPI into `.heliotrope/deepspeed`, beside the PyTorch of `.heliotrope/python`.
 *
 * Usage: node scripts/install/deepspeed.mjs     installs it if it is missing; exit status 0 when it is available
 */
import { installBeside } from './beside-pytorch.mjs';
import { PYTHON } from './python.mjs';
import { installPyTorch } from './pytorch.mjs';

/** @returns {string} a Python that has DeepSpeed */
export const installDeepSpeed = () => installBeside('deepspeed', PYTHON, ['deepspeed==0.20.4']);

if (import.meta.main) {
  if (installPyTorch()) console.log(`DeepSpeed: ${installDeepSpeed()}`);
  else process.exitCode = 1;
}
