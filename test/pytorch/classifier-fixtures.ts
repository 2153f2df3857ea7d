import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { scratch } from '../e2e/command.ts';
import { forkedPython } from './python.ts';

const python = (script: string, args: readonly string[], input = ''): string =>
  execFileSync(forkedPython(), [path.join(import.meta.dirname, script), ...args], {
    encoding: 'utf8',
    input,
    stdio: 'pipe',
  });

let folder: string | undefined;

/**
 * The path of a tiny checkpoint that `transformers` wrote, or of its data: 150 reviews with `text` and `label` (bad, good,
 * mixed), and 72 photos in the folders blue, green and red. Tests must not change them.
 */
export function classifierFixture(name: 'bert' | 'llama' | 'resnet' | 'vit' | 'reviews.csv' | 'photos'): string {
  if (folder === undefined) {
    folder = scratch();
    python('classifier_checkpoints.py', [folder]);
  }
  return path.join(folder, name);
}

/** For each input, the score of each label. */
export const pipelineScores = (
  kind: 'text' | 'image',
  model: string,
  inputs: readonly unknown[],
): Record<string, number>[] =>
  JSON.parse(python('classifier_pipeline.py', [`${kind}-classification`, model], JSON.stringify(inputs)));
