import { EngineChannel } from './engine-channel.ts';
import type { PyTorchChoice } from './engine-choice.ts';

/**
 * Has Python build a job's base model without weights, so that an island can decline before it downloads them.
 *
 * @param job the resolved run file
 * @throws HelioError HELIO-4006 if the model cannot be built, HELIO-2003 if it cannot fit the device
 */
export async function checkPyTorchJob(choice: PyTorchChoice, job: object): Promise<void> {
  // The devices are equal, so one process can check for all.
  const channel = new EngineChannel({ ...choice, gpus: 1 });
  try {
    await channel.request({ op: 'check', job, device: choice.device, ranks: choice.gpus ?? 1 });
  } finally {
    await channel.close();
  }
}
