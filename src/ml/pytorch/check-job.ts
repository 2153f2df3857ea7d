import { EngineChannel } from './engine-channel.ts';
import type { BaseQuantization, PyTorchChoice } from './engine-choice.ts';

/**
 * Has Python build a job's base model without weights, so that an island can decline before it downloads them.
 *
 * @param job the resolved run file
 * @returns how this device will quantize the base, so that only that form need be stored; undefined if it does not
 * @throws HelioError HELIO-4006 if the model cannot be built, HELIO-2003 if it cannot fit the device
 */
export const checkPyTorchJob = (choice: PyTorchChoice, job: object): Promise<BaseQuantization | undefined> =>
  quantizationOf(choice, { job, ranks: choice.gpus ?? 1 });

/** Like {@link checkPyTorchJob}, but whether training would fit is not checked. */
export const downloadFormatOf = (choice: PyTorchChoice, job: object): Promise<BaseQuantization | undefined> =>
  quantizationOf(choice, { job });

async function quantizationOf(choice: PyTorchChoice, request: object): Promise<BaseQuantization | undefined> {
  // The devices are equal, so one process can answer for all.
  const channel = new EngineChannel({ ...choice, gpus: 1 });
  try {
    const { header } = await channel.request({ op: 'check', device: choice.device, ...request });
    return (header.quantization as BaseQuantization | null) ?? undefined;
  } finally {
    await channel.close();
  }
}
