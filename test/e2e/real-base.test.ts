import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { ROOT, run, scratch } from './command.ts';

const MODEL = 'HuggingFaceTB/SmolLM2-135M';
/** Computed by transformers 5 in float32: the mean loss over the 1,024 tokens after the first. */
const LOSS = 3.055145740509033;
const answers = await fetch(`https://huggingface.co/${MODEL}/resolve/main/config.json`, {
  signal: AbortSignal.timeout(10_000),
}).then(
  ({ ok }) => ok,
  () => false,
);

it.skipIf(!answers)(
  'a model from the Hub gives the same loss as in transformers',
  async () => {
    const folder = scratch();
    const text = readFileSync(path.join(ROOT, 'data/austen/persuasion.txt')).subarray(0, 6_000);
    writeFileSync(path.join(folder, 'short.txt'), text);
    const { status, stdout, stderr } = await run(
      ['eval', MODEL, '--data', 'short.txt', '--tokens', '1024', '--json'],
      folder,
    );
    expect(status, stderr).toBe(0);
    const { loss, tokens } = JSON.parse(stdout) as { readonly loss: number; readonly tokens: number };
    expect(tokens).toBe(1024);
    expect(loss).toBeCloseTo(LOSS, 4);
  },
  600_000,
);
