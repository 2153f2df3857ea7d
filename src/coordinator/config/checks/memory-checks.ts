import path from 'node:path';
import { placeOfModel } from '../../../data/hub/model.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import {
  coordinatorBytes,
  gpuIslandBytes,
  islandBytes,
  minParameterCounts,
  type ParameterCounts,
} from '../../../island/core/memory-need.ts';
import { requireMemory } from '../../../ml/engine/machine-memory.ts';
import { readConfig } from '../../../ml/models/config-file.ts';

/** Rejects a run that does not fit in this machine's memory. `folder` is the base of the job's relative paths. */

const SMALLER = 'Choose a smaller model, train adapters on a base (model.lora), or use a machine with more memory.';

/** Parameter counts, estimated without reading the data. Undefined if the base model is not downloaded yet. */
export function countsOf(job: Job, folder: string): ParameterCounts | undefined {
  const { base, config } = job.model;
  if (base === undefined || config !== undefined) return minParameterCounts(job);
  let read: Job['model']['config'];
  try {
    read = readConfig(path.join(placeOfModel(base, folder), 'config.json')).json as Job['model']['config'];
  } catch {
    // An unreadable config.json is reported later, when the base model is loaded.
    return undefined;
  }
  return minParameterCounts({ ...job, model: { ...job.model, config: read } });
}

/** @param trained the exact count, once the data have been read @throws HelioError HELIO-2003 */
export function checkCoordinatorMemory(job: Job, folder: string, trained = countsOf(job, folder)?.trained): void {
  if (trained === undefined) return;
  const bytes = coordinatorBytes({ trained, frozen: 0 });
  requireMemory({
    task: 'The coordinator',
    parameters: trained,
    residentBytes: bytes,
    allocatedBytes: bytes,
    remedy: `${SMALLER} To spread the weights over several machines: \`heliotrope serve --merge-workers N\`.`,
  });
}

/**
 * Checks the memory for a coordinator and its local islands, each in its own process.
 * @param islands how many are certain to train on this machine
 * @param isSimulated a simulation keeps at least the merged weights of a large model in memory too, not on disk
 * @param onGpu the islands hold the model in a GPU's memory, which PyTorch checks itself
 * @throws HelioError HELIO-2003
 */
export function checkLocalRunMemory(
  job: Job,
  folder: string,
  islands: number,
  isSimulated = false,
  onGpu = false,
): void {
  const counts = countsOf(job, folder);
  if (counts === undefined || islands < 1) return;
  // With client sampling, idle islands never touch their gradient and optimizer buffers, so those use no RAM.
  const active = job.outer.sampling === undefined ? islands : 1;
  const eachBytes = onGpu ? gpuIslandBytes(counts) : islandBytes(job, counts);
  requireMemory({
    task: active === 1 ? 'Training' : `Training on ${active} islands`,
    parameters: counts.trained + counts.frozen,
    residentBytes: coordinatorBytes(counts) + active * eachBytes + (isSimulated ? 4 * counts.trained : 0),
    allocatedBytes: eachBytes,
    remedy: active === 1 ? SMALLER : 'Use fewer islands (--islands), a smaller model, or a machine with more memory.',
  });
}
