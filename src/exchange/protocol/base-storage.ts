import { z } from 'zod';

/**
 * How an island holds the frozen base of a LoRA run. With it, the host can rebuild the weights that the island
 * validated (`ml/models/dequantized-base.ts`).
 */
export const baseStorageSchema = z.object({
  /** `int8` and `nf4` are those of PyTorch, and `rotated-int8` is the embedded engine's. */
  format: z.enum(['none', 'int8', 'rotated-int8', 'nf4']),
  /** Frozen matrices that are left as stored, such as the routers of experts. `*` stands for a layer's number. */
  unquantized: z.array(z.string().max(200)).max(32).readonly().optional(),
});
export type BaseStorage = z.output<typeof baseStorageSchema>;
