/** The hardware that the setup names, so that it can offer only the choices that apply to it. */
import { availableParallelism, cpus, totalmem } from 'node:os';
import { detectGpus } from '../../../ml/accelerator/gpus/detect.ts';
import { describeGpu, type Gpu } from '../../../ml/accelerator/gpus/gpu.ts';
import { bytes } from '../../../util/format.ts';

export interface Hardware {
  /** The detected hardware, as pairs of a part and its description. */
  readonly parts: readonly (readonly [part: string, found: string])[];
  /** Whether a GPU can train, and whether an NVIDIA one can. */
  readonly hasGpu: boolean;
  readonly hasNvidiaGpu: boolean;
}

export function hardwareWith(gpus: readonly Gpu[]): Hardware {
  const usable = gpus.filter(({ problem }) => problem === undefined);
  const cards = gpus.map((gpu) => describeGpu(gpu) + (gpu.problem === undefined ? '' : `, not usable: ${gpu.problem}`));
  const processor = cpus()[0]?.model.trim() || 'Unknown model';
  return {
    parts: [
      ['Graphics card', cards.join('; ') || 'None found'],
      ['Processor', `${processor}, ${availableParallelism()} threads`],
      ['Memory', bytes(totalmem())],
    ],
    hasGpu: usable.length > 0,
    hasNvidiaGpu: usable.some(({ vendor }) => vendor === 'nvidia'),
  };
}

export const detectHardware = async (): Promise<Hardware> => hardwareWith(await detectGpus());
