import { spawnSync } from 'node:child_process';
import { PYTHON } from './python.ts';

/** The fake GPU needs PyTorch, and a C++ compiler (`scripts/install/compiler.mjs`). */
export const CAN_TRACE = PYTHON !== undefined && spawnSync('c++', ['--version']).status === 0;
