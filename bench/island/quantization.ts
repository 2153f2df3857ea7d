import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import type { Figure } from '../common/figures.ts';
import { ask } from '../memory/command.ts';

/** Short sequences, so that the weights take more memory than the activations. */
const FULL = { base: 'HuggingFaceTB/SmolLM2-360M-Instruct', steps: 8, heldOutTokens: 1_024 };
const SHORT = { base: 'HuggingFaceTB/SmolLM2-135M', steps: 2, heldOutTokens: 256 };
const CONTEXT = 128;

/** Peak memory and validation loss of one LoRA run with each `model.quantization`, in the PyTorch engine on a CPU. */
export async function compareQuantizations(text: string, python: string, short: boolean): Promise<readonly Figure[]> {
  const { base, steps, heldOutTokens } = short ? SHORT : FULL;
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-quantization-'));
  const figures: Figure[] = [];
  try {
    for (const quantization of ['none', 'int8', 'nf4']) {
      console.error(`quantization: ${quantization} …`);
      const runFile = {
        data: text,
        model: { base, lora: {}, quantization },
        islands: 1,
        batch: 1,
        context: CONTEXT,
        stop: { steps },
        evaluation: { everyMerges: 1_000, tokens: heldOutTokens },
        checkpoints: { keepBest: false },
        sample: { tokens: 1 },
      };
      writeFileSync(path.join(folder, `${quantization}.yaml`), JSON.stringify(runFile));
      const args = ['train', `${quantization}.yaml`, '--engine', 'pytorch', '--device', 'cpu'];
      const { result, peaks } = await ask<Summary>(args, folder, { HELIOTROPE_PYTHON: python });
      const add = (name: string, value: number, unit: string, note: string) =>
        figures.push({ id: `island.quantization.${quantization}.${name}`, value, unit, target: null, met: null, note });
      if (peaks.island > 0) add('memory', peaks.island / 1e9, 'GB', "peak of the island's Node and Python processes");
      // The summary's own losses are those of the unquantized base and of the saved merge.
      const { before, after } = result.validationLoss.onIslands ?? result.validationLoss;
      add('base-loss', before!, 'nats/token', base);
      add('loss', after!, 'nats/token', `after ${steps} steps of ${CONTEXT} tokens`);
    }
    return figures;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
