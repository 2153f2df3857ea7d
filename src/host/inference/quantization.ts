import { existsSync } from 'node:fs';
import path from 'node:path';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { requireMemory } from '../../ml/engine/machine-memory.ts';
import { weightBytes } from '../../ml/inference/generate.ts';
import { quantizationOf } from '../../ml/layout/layout.ts';
import { type LanguageConfig, parametersOf } from '../../ml/models/model.ts';
import type { Quantization } from '../../ml/models/quantization.ts';
import { countParameters } from '../../ml/tensor/parameters.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * int8 for a LoRA run whose islands quantize their base, and for any model that does not fit in float32.
 * @throws HelioError HELIO-2003 before any weights are read, if they cannot fit in memory
 */
export function quantizationFor(folder: string, model: LanguageConfig): Quantization {
  const parameters = countParameters(parametersOf(model));
  const fitting = (quantization: Quantization): Quantization => {
    const bytes = weightBytes(model, quantization);
    requireMemory({ task: 'Sampling', parameters, residentBytes: bytes, allocatedBytes: bytes });
    return quantization;
  };
  const job = existsSync(path.join(folder, 'run.yaml')) ? storedJobOf(folder) : undefined;
  try {
    return fitting(job?.model.lora === undefined ? 'none' : quantizationOf(job, parameters));
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    return fitting('int8');
  }
}
