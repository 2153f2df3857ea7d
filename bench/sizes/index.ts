import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { type Figure, publish } from '../figures.ts';
import { type SizeCase, walk } from './workflow.ts';

/**
 * `npm run bench sizes`: the full workflow with realistic base models from the Hugging Face Hub: dry run, a few steps
 * on two islands, stop and resume, export, and loading the exports in other tools. Each model takes a few minutes;
 * select one with `--only 135m`, `--only 360m-lora`, …
 */
const lora = { rank: 8, alpha: 16 };
const MODELS: Readonly<Record<string, SizeCase>> = {
  gpt2: { model: { base: 'distilbert/distilgpt2' } },
  '135m': { model: { base: 'HuggingFaceTB/SmolLM2-135M' } },
  '135m-lora': { model: { base: 'HuggingFaceTB/SmolLM2-135M', lora } },
  '360m-lora': { model: { base: 'HuggingFaceTB/SmolLM2-360M', lora } },
};
const SHORT = ['135m'];

export async function sizes({
  short,
  json,
  only,
}: {
  readonly short: boolean;
  readonly json: string | undefined;
  readonly only: readonly string[];
}): Promise<boolean> {
  const startedAt = new Date();
  const names = only.length > 0 ? only : short ? SHORT : Object.keys(MODELS);
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-sizes-'));
  const figures: Figure[] = [];
  try {
    for (const name of names) {
      const model = MODELS[name];
      if (model === undefined) {
        console.error(`Unknown model ${name}: --only takes ${Object.keys(MODELS).join(', ')}.`);
        return false;
      }
      const place = path.join(folder, name);
      mkdirSync(place);
      figures.push(...(await walk(place, name, model)));
      rmSync(place, { recursive: true });
    }
    publish('sizes', startedAt, figures, json);
    return true;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
