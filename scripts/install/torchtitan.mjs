/**
 * Installs torchtitan from PyPI into `.heliotrope/torchtitan`, beside the PyTorch of
 * `.heliotrope/oldest-python`. Its dependency `grain` has no wheel for Python 3.15.
 *
 * Usage: node scripts/install/torchtitan.mjs     installs it if it is missing; exit status 0 when it is available
 */
import { installBeside } from './beside-pytorch.mjs';
import { installOldestPython } from './oldest-python.mjs';

/** What its trainer imports. Its other requirements add GPU kernels and Weights & Biases. */
const REQUIREMENTS = [
  'attn-gym==0.0.17',
  'datasets',
  'einops',
  'grain==0.2.18',
  'httpx==0.28.1',
  'renderers==0.1.12',
  'spmd_types==0.3.1',
  'tensorboard',
  'torch_checkpointing==0.1.1',
  'torch_remat==0.2.2',
];

/** @returns {string} a Python that has torchtitan */
export const installTorchtitan = () =>
  installBeside('torchtitan', installOldestPython(), REQUIREMENTS, ['--no-deps', 'torchtitan==0.4.0']);

if (import.meta.main) console.log(`torchtitan: ${installTorchtitan()}`);
