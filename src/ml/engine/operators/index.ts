import type { Operator } from '../ir/ir.ts';
import { graphError } from '../ir/shape.ts';
import { convolution } from './convolution.ts';
import { decoding } from './decoding.ts';
import { elementwise } from './elementwise.ts';
import { fused } from './fused.ts';
import { indexing } from './indexing.ts';
import { layout } from './layout.ts';
import { linear } from './linear.ts';
import { normalization } from './normalization.ts';
import { quantized } from './quantized.ts';
import { reduction } from './reduction.ts';

/** All primitive operators. `ir/functions.ts` composes everything else from them. */
export const operators: Readonly<Record<string, Operator>> = {
  ...elementwise,
  ...linear,
  ...layout,
  ...reduction,
  ...normalization,
  ...fused,
  ...indexing,
  ...convolution,
  ...quantized,
  ...decoding,
};

export function operatorOf(op: string): Operator {
  const operator = operators[op];
  if (operator === undefined) throw graphError(op, 'there is no such operator');
  return operator;
}
