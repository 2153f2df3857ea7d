/** The engine and device that an island has chosen, and how a parent process hands that choice to its islands. */
import { z } from 'zod';
import { tryParseJson } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';

const selectionSchema = z.object({
  /** The embedded engine's device. With PyTorch, the device to fall back to. */
  device: z.enum(['cpu', 'webgpu']),
  pytorch: z
    .object({
      python: z.string(),
      device: z.string(),
      gpus: z.int().min(1),
      env: z.record(z.string(), z.string()),
    })
    .optional(),
  /** The identical GPUs that train; absent on the CPU. `model` is their name on a market. */
  gpus: z
    .object({
      name: z.string(),
      model: z.string(),
      vendor: z.string(),
      count: z.int().min(1),
      memoryBytes: z.number().optional(),
    })
    .optional(),
  /** The NVIDIA GPUs that train. Absent for a MIG instance, whose card is shared, and if WebGPU may pick another GPU. */
  nvidiaUuids: z.array(z.string()).optional(),
  /** Whether the island may continue on the CPU if this engine fails. False if the user named the engine or device. */
  mayFallBack: z.boolean(),
});
export type Selection = z.output<typeof selectionSchema>;

export const EMBEDDED_CPU: Selection = { device: 'cpu', mayFallBack: false };

export const isEmbeddedCpu = ({ device, pytorch }: Selection): boolean => device === 'cpu' && pytorch === undefined;

/** `PyTorch on 2 × NVIDIA GeForce RTX 4090`. */
export function describeSelection({ device, pytorch, gpus }: Selection): string {
  const engine = pytorch !== undefined ? 'PyTorch' : device === 'webgpu' ? 'WebGPU' : 'the embedded engine';
  if (gpus === undefined) return device === 'webgpu' ? engine : `${engine} on the CPU`;
  return `${engine} on ${gpus.count === 1 ? '' : `${gpus.count} × `}${gpus.name}`;
}

/** The `join` arguments that make an island use `selection`, without detection or self-test. */
export const selectionArguments = (selection: Selection): readonly string[] =>
  isEmbeddedCpu(selection) ? ['--device', 'cpu'] : ['--selected', JSON.stringify(selection)];

/** Parses the value of `--selected`. @throws HelioError HELIO-1006 */
export function readSelection(text: string): Selection {
  const { data } = selectionSchema.safeParse(tryParseJson(text));
  if (data !== undefined) return data;
  throw new HelioError(
    'HELIO-1006',
    '--selected is only for islands that Heliotrope starts.',
    'Use --device or --engine.',
  );
}
