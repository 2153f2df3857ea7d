import { EngineChannel } from './engine-channel.ts';
import type { BaseQuantization, PyTorchChoice } from './engine-choice.ts';

/**
 * Asks Python how it will quantize a job's base on this device, so that only that form is stored.
 *
 * @param job the resolved run file
 * @returns undefined if the base is needed as it is sent
 */
export async function downloadFormatOf(choice: PyTorchChoice, job: object): Promise<BaseQuantization | undefined> {
  // Every rank holds the same frozen base.
  const channel = new EngineChannel({ ...choice, gpus: 1 });
  try {
    const { header } = await channel.request({ op: 'download_format', job, device: choice.device });
    return (header.quantization as BaseQuantization | null) ?? undefined;
  } finally {
    await channel.close();
  }
}
