import { hasCompiler } from '../../scripts/install/compiler.mjs';
import { PYTHON } from './python.ts';

/** The fake GPU needs PyTorch and a C++ compiler. */
export const CAN_TRACE = PYTHON !== undefined && hasCompiler();
