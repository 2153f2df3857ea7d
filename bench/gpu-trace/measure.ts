/** Speed and memory on a real device, beside `transformers` with PEFT. No real GPU has run this. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Figure } from '../common/figures.ts';
import { IN_PYTHON_FOLDER } from './tracer.ts';

/** The arguments of `measure` in python/tests/gpu_trace/measure.py. Without `device`, it takes a GPU. */
export interface MeasuredCase {
  readonly model: string;
  readonly context: number;
  readonly device?: string;
}

interface Side {
  readonly tokensPerS: number;
  readonly peakBytes: number;
  readonly loss: number;
  readonly plan: string;
}

/** A side is null if the model does not fit. */
type Measured = { readonly device: string; readonly ours: Side | null; readonly baseline: Side | null };

/** @returns no figures if a case names no device and there is no GPU */
export async function measuredFigures(python: string, cases: readonly MeasuredCase[]): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const each of cases) {
    const args = ['-m', 'tests.gpu_trace.measure', JSON.stringify(each)];
    const { stdout } = await promisify(execFile)(python, args, IN_PYTHON_FOLDER);
    const measured = JSON.parse(stdout.trimEnd().split('\n').at(-1)!) as Measured | null;
    if (measured === null) {
      console.error('  PyTorch sees no GPU, so no speed is measured.');
      return [];
    }
    figures.push(...figuresOf(each, measured));
  }
  return figures;
}

function figuresOf({ model, context }: MeasuredCase, { device, ours, baseline }: Measured): readonly Figure[] {
  const figure = (id: string, value: number, unit: string, note: string): Figure => ({
    ...{ id: `gpu-trace.measured.${model}.${id}`, value, unit, target: null, met: null },
    note: `measured on ${device}, ${context} tokens; ${note}`,
  });
  const sideFigures = (suffix: string, name: string, side: Side | null): readonly Figure[] =>
    side === null
      ? [figure(`speed${suffix}`, 0, 'tokens/s', `${name} runs out of memory`)]
      : [
          figure(`speed${suffix}`, side.tokensPerS, 'tokens/s', `${name}; ${side.plan}`),
          figure(`memory${suffix}`, side.peakBytes / 1e9, 'GB', name),
          figure(`loss${suffix}`, side.loss, 'nats/token', `${name}; random weights`),
        ];
  return [
    ...sideFigures('', 'Heliotrope', ours),
    ...sideFigures('.baseline', 'transformers with PEFT', baseline),
    ...(ours && baseline ? [figure('speedup', ours.tokensPerS / baseline.tokensPerS, '×', 'over the baseline')] : []),
  ];
}
