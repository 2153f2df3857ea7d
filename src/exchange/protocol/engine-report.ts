import { z } from 'zod';

const label = z.string().max(64);

/** An island's engine and device, as it reports them. They are known once the island has loaded the model. */
export const engineReportSchema = z.object({
  /** `embedded` or `pytorch`. */
  name: label,
  /** `CPU`, `WebGPU`, or the name of a GPU. */
  device: label,
  /** Precision of matrix products: `float32`, `tf32`, `bfloat16` or `float16`. */
  precision: label,
});
export type EngineReport = z.output<typeof engineReportSchema>;
