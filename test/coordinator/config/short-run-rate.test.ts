import { expect, it } from 'vitest';
import { fineTuneRate } from '../../../src/coordinator/config/defaults/fine-tune-defaults.ts';
import { parseRunFile } from '../../../src/coordinator/config/run-file.ts';

// docs/reference/run-file.md: below 72 steps of all islands together, 0.005 × √(72 / steps), up to twice.
it.each([
  [576, 1, 8, 0.01],
  [576, 1, 32, 0.0075],
  [576, 4, 8, 0.0075],
  [576, 1, 72, 0.005],
  [576, 1, 2_000, 0.005],
  // Eight times the rate at width 64 and below, and the usual one from 512.
  [32, 1, 8, 0.04],
  [128, 1, 8, 0.02],
  [512, 1, 2_000, 0.005],
  [undefined, 1, 8, 0.005],
  [4_096, 1, 8, 0.005],
])("Muon's LoRA rate at width %s, on %i islands with %i steps each, is %f", (width, islands, steps, rate) => {
  const text = JSON.stringify({ model: { base: 'base', lora: {} }, data: 'a.txt', islands, stop: { steps } });
  expect(fineTuneRate('muon', parseRunFile(text, 'run.yaml'), width)).toBeCloseTo(rate, 6);
});
