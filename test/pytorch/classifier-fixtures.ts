import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { runWarm, scratch } from '../e2e/command.ts';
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
 * mixed), and 72 photos in the folders blue, green and red. The transparent image hides red. Tests must not change them.
 */
export function classifierFixture(
  name: 'bert' | 'llama' | 'resnet' | 'vit' | 'reviews.csv' | 'photos' | 'transparent.png',
): string {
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

export async function trainClassifier(cwd: string, name: string, runFile: object) {
  const file = path.join(cwd, `${name}.yaml`);
  writeFileSync(file, JSON.stringify(runFile));
  const { status, stderr } = await runWarm(['train', file], cwd);
  const model = path.join(cwd, 'runs', name);
  expect(status, stderr).toBe(0);
  return {
    model,
    summary: JSON.parse(readFileSync(path.join(model, 'summary.json'), 'utf8')) as Summary,
    stderr: stderr.replace(/\s+/g, ' '),
  };
}

/** Runs `predict` on the files, and compares it with `transformers.pipeline` on the same inputs. */
export async function expectPipeline(
  model: string,
  files: readonly string[],
  kind: 'text' | 'image',
  inputs: readonly unknown[],
) {
  const { status, stdout, stderr } = await runWarm(
    ['predict', model, '--json', ...files.flatMap((file) => ['--data', file])],
    path.dirname(model),
  );
  expect(status, stderr).toBe(0);
  const { predictions, targets } = JSON.parse(stdout) as {
    targets: string[];
    predictions: { prediction: number; probabilities?: object }[];
  };
  // Resizing may round a pixel to the next of 256 levels.
  const near = (score: number) => expect.closeTo(score, kind === 'image' || Math.abs(score) > 1 ? 2 : 4);
  expect(predictions.map(({ prediction, probabilities }) => probabilities ?? { [targets[0]!]: prediction })).toEqual(
    pipelineScores(kind, model, inputs).map((scores) =>
      Object.fromEntries(Object.entries(scores).map(([label, score]) => [label, near(score)])),
    ),
  );
  return predictions;
}

/** The bytes of each float32 tensor of a model, in base64. */
export function tensorsOf(model: string): Map<string, string> {
  const bytes = readFileSync(path.join(model, 'model.safetensors'));
  const begin = 8 + Number(bytes.readBigUInt64LE());
  const header: Record<string, { dtype: string; data_offsets: number[] }> = JSON.parse(
    bytes.toString('utf8', 8, begin),
  );
  const floats = Object.entries(header).filter(([, { dtype }]) => dtype === 'F32');
  return new Map(
    floats.map(([name, { data_offsets: at }]) => [name, bytes.toString('base64', begin + at[0]!, begin + at[1]!)]),
  );
}
