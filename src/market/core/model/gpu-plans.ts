import { z } from 'zod';

/**
 * The ways in which GPUs can hold a run. The tenant lists them, so the market needs no knowledge of models: an offer
 * looks up the plan that its island will choose.
 */

const gigabytes = z.number().min(0).max(1e6);

const gpuPlanSchema = z.object({
  /** Minimum memory of each GPU. */
  acceleratorGB: gigabytes,
  /** Minimum number of GPUs, if they shard the model. */
  accelerators: z.int().min(2).max(1_024).optional(),
  /** Minimum RAM, and minimum RAM per GPU if activations are offloaded. */
  memoryGB: gigabytes,
  offloadGB: gigabytes.optional(),
  /** Disk space for the base. */
  diskGB: gigabytes,
  /** The layers that are copied to the GPU for each forward and backward pass, and the tokens of such a pass. */
  streamed: z.object({ sizeGB: gigabytes, passTokens: z.number().min(1).max(1e9) }).optional(),
});
export type GpuPlan = z.output<typeof gpuPlanSchema>;

/** In the order of an island's preference. */
export const gpuPlansSchema = z.array(gpuPlanSchema).min(1).max(64);

/** The owner's limits for an island that plans its GPUs' memory: the RAM, and the disk space for a run. */
export const gpuHostSchema = z.object({ memoryGB: gigabytes, diskGB: gigabytes });

export interface GpuMachine {
  readonly acceleratorCount?: number | undefined;
  readonly acceleratorMemoryGB?: number | undefined;
  readonly gpuHost?: z.output<typeof gpuHostSchema> | undefined;
}

export interface GpuNeeds {
  readonly acceleratorMemory?: readonly { readonly plans?: readonly GpuPlan[] | undefined }[] | undefined;
}

/** The plans by which an offer is judged; undefined if it or the order is of an earlier version, or has no such GPU. */
export const plansFor = ({ gpuHost }: GpuMachine, { acceleratorMemory }: GpuNeeds): readonly GpuPlan[] | undefined =>
  gpuHost && acceleratorMemory?.find(({ plans }) => plans !== undefined)?.plans;

export const fitsGpus = ({ acceleratorCount = 1, acceleratorMemoryGB = 0 }: GpuMachine, plan: GpuPlan): boolean =>
  acceleratorMemoryGB >= plan.acceleratorGB && acceleratorCount >= (plan.accelerators ?? 1);

/** The plan that the offer's island will choose; undefined if none fits its GPUs and RAM, or that one not its disk. */
export function chosenPlan(offer: GpuMachine, needs: GpuNeeds): GpuPlan | undefined {
  const { gpuHost, acceleratorCount = 1 } = offer;
  if (gpuHost === undefined) return undefined;
  const plan = plansFor(offer, needs)?.find(
    (each) =>
      fitsGpus(offer, each) && gpuHost.memoryGB >= Math.max(each.memoryGB, acceleratorCount * (each.offloadGB ?? 0)),
  );
  return plan !== undefined && plan.diskGB <= gpuHost.diskGB ? plan : undefined;
}

export const streamsBase = (offer: GpuMachine, needs: GpuNeeds): boolean =>
  chosenPlan(offer, needs)?.streamed !== undefined;

export const STREAMING_NOTE =
  'would stream the base, because it does not fit the GPU. That lower speed is modelled, not measured.';
