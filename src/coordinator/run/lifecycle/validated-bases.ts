/** On which form of a LoRA run's base its validations were measured. */

import { MIN_QUANTIZED_PARAMETERS } from '../../../ml/layout/layout.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import { streamMetrics } from '../../run-folder/metrics-file.ts';
import { ORIGINAL_BASE } from '../checkpoints/save-model.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

export interface Validation {
  readonly runStep: number;
  readonly loss: number;
  readonly tokens: number;
  /** One entry for each format among its islands. Empty if that is unknown. */
  readonly bases: readonly BaseStorage[];
}

type Run = Pick<PreparedRun, 'job' | 'parameterCount' | 'trainedCount'>;

/** Whether any island may hold the run's base in fewer bits. */
export function mayQuantize({ job, parameterCount, trainedCount }: Run): boolean {
  const { lora, quantization } = job.model;
  if (lora === undefined) return false;
  return quantization === undefined
    ? parameterCount - trainedCount >= MIN_QUANTIZED_PARAMETERS
    : quantization !== 'none';
}

/** The formats that islands reported, as far as the run file allows them. Islands up to version 0.4.0 report none. */
export function basesOf(run: Run, reported: readonly BaseStorage[] = []): readonly BaseStorage[] {
  if (!mayQuantize(run)) return [ORIGINAL_BASE];
  const { quantization } = run.job.model;
  if (quantization === 'nf4') return [reported.find(({ format }) => format === 'nf4') ?? { format: 'nf4' }];
  return quantization === 'int8' && reported.some(({ format }) => format === 'nf4') ? [] : distinctFormats(reported);
}

export const distinctFormats = (bases: readonly BaseStorage[]): readonly BaseStorage[] => [
  ...new Map(bases.map((base) => [base.format, base])).values(),
];

/** The validations in the run's log, oldest first. */
export async function readValidations(folder: string, run: Run): Promise<readonly Validation[]> {
  const validations: Validation[] = [];
  for await (const record of streamMetrics(folder, ['evaluation'])) {
    if (record.kind !== 'evaluation') continue;
    const { runStep, loss, tokens, bases } = record;
    validations.push({ runStep, loss, tokens, bases: basesOf(run, bases) });
  }
  return validations;
}
