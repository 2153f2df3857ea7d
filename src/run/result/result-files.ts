import { existsSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { storedJobOf, writeRunFile } from '../../config/run-file.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { runKindOf, trainsBuiltinModel } from '../../protocol/run-file/run-kind.ts';
import { isModelFile } from '../../run-folder/model-files.ts';
import { withoutDataHashes } from '../../run-folder/preparation-file.ts';
import { HelioError } from '../../util/errors.ts';
import { requireWeights, whyPartial } from '../checkpoints/trained-model.ts';
import { sharedJob } from '../prepare/shared-job.ts';

/** Allowlist of shareable run files. Summaries, reports, logs and the database would reveal each site's scores. */

export type ResultFile = { readonly name: string; readonly bytes: number } & (
  | { readonly file: string }
  | { readonly text: string }
);

/** @throws HelioError HELIO-1005 when the run has no result yet, HELIO-1006 when its model is not complete */
export function resultFiles(folder: string): readonly ResultFile[] {
  const job = storedJobOf(folder);
  const onDisk = (name: string): ResultFile => {
    const shared = withoutDataHashes({ name, file: path.join(folder, name) });
    return { ...shared, bytes: 'file' in shared ? statSync(shared.file).size : Buffer.byteLength(shared.text) };
  };
  if (runKindOf(job).name === 'analytics') {
    const names = ['answer.json', 'answer.csv'].filter((name) => existsSync(path.join(folder, name)));
    if (names.length > 0) return names.map(onDisk);
    throw new HelioError('HELIO-1005', `${job.name} has no answer yet.`, 'Wait until enough sites have answered.');
  }
  requireWeights(folder);
  const partial = whyPartial(folder);
  if (partial !== undefined)
    throw new HelioError(
      'HELIO-1006',
      partial,
      'Each site has its own complete model, at the path that `heliotrope join` printed.',
    );
  const names = readdirSync(folder).filter((name) => isModelFile(name) || name === 'preparation.json');
  const generated = (name: string, text: string): ResultFile => ({ name, text, bytes: Buffer.byteLength(text) });
  // The model card has the mean validation loss, from which one of two sites could compute the other's.
  const hasCard = !job.data.private && existsSync(path.join(folder, 'README.md'));
  return [
    ...names.toSorted().map(onDisk),
    generated('run.yaml', writeRunFile(sharedJob(job))),
    hasCard ? onDisk('README.md') : generated('README.md', readme(job)),
  ];
}

/** The command that evaluates a shared result, or undefined if no Heliotrope command can. */
export const usageOf = (job: Job, folder: string): string | undefined =>
  trainsBuiltinModel(job) ? `heliotrope eval ${folder} --data YOUR_DATA` : undefined;

function readme(job: Job): string {
  const usage = usageOf(job, '.');
  const predicts = 'paths' in job.data ? '' : 'Predict new data: `heliotrope predict . --data NEW_DATA`\n\n';
  const how =
    usage === undefined
      ? 'Load `model.safetensors` into the PyTorch module that was trained.'
      : `${predicts}Evaluate it on your own data: \`${usage}\`\n\nExport it for other programs: \`heliotrope export . --format onnx\``;
  return `# ${job.name}\n\nA model trained with Heliotrope. \`run.yaml\` has its training settings.\n\n${how}\n`;
}
