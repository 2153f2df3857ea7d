import { existsSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { EARLIER_MODEL, inEarlierModel } from '../../../exchange/protocol/result.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf, trainsBuiltinModel } from '../../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../../util/errors.ts';
import { storedJobOf, writeRunFile } from '../../config/run-file.ts';
import { isModelFile } from '../../run-folder/model-files.ts';
import { withoutDataHashes } from '../../run-folder/preparation-file.ts';
import { hasModel, requireWeights, whyPartial } from '../checkpoints/trained-model.ts';
import { sharedJob } from '../prepare/shared-job.ts';

/** Allowlist of shareable run files. Summaries, reports, logs and the database would reveal each site's scores. */

export type ResultFile = { readonly name: string; readonly bytes: number } & (
  | { readonly file: string }
  | { readonly text: string }
);

/** The folder of the run's earlier model. A failed write may have left one without weights, which does not count. */
export function earlierModelIn(folder: string): string | undefined {
  const earlier = path.join(folder, EARLIER_MODEL);
  return hasModel(earlier) ? earlier : undefined;
}

/**
 * The files of an earlier model come first, with names that start with its folder.
 * @throws HelioError HELIO-1005 when the run has no result yet, HELIO-1006 when its model is not complete
 */
export function resultFiles(folder: string): readonly ResultFile[] {
  const job = storedJobOf(folder);
  if (runKindOf(job).name === 'analytics') {
    const names = ['answer.json', 'answer.csv'].filter((name) => existsSync(path.join(folder, name)));
    if (names.length > 0) return names.map((name) => onDisk(folder, name));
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
  const earlier = earlierModelIn(folder);
  const earlierFiles = earlier === undefined ? [] : modelFiles(earlier, job);
  // The model card has the mean validation loss, from which one of two sites could compute the other's.
  const hasCard = !job.data.private && existsSync(path.join(folder, 'README.md'));
  return [
    ...earlierFiles.map((file) => ({ ...file, name: inEarlierModel(file.name) })),
    ...modelFiles(folder, job),
    hasCard ? onDisk(folder, 'README.md') : generated('README.md', readme(job)),
  ];
}

/** The stored `run.yaml` has the host's paths, so it is written anew. */
function modelFiles(folder: string, job: Job): readonly ResultFile[] {
  const names = readdirSync(folder).filter((name) => isModelFile(name) || name === 'preparation.json');
  // An island of 0.7.0 would reject the format number.
  const runFile = writeRunFile(sharedJob(job)).replace(/^format: .*\n/, '');
  return [...names.toSorted().map((name) => onDisk(folder, name)), generated('run.yaml', runFile)];
}

function onDisk(folder: string, name: string): ResultFile {
  const shared = withoutDataHashes({ name, file: path.join(folder, name) });
  return 'file' in shared ? { ...shared, bytes: statSync(shared.file).size } : generated(name, shared.text);
}

const generated = (name: string, text: string): ResultFile => ({ name, text, bytes: Buffer.byteLength(text) });

/** The command that evaluates a shared result, or undefined if no Heliotrope command can. */
export const usageOf = (job: Job, folder: string): string | undefined =>
  trainsBuiltinModel(job) ? `heliotrope eval ${folder} --data YOUR_DATA` : undefined;

function readme(job: Job): string {
  const usage = usageOf(job, '.');
  const predicts = 'paths' in job.data ? '' : 'Predict new data: `heliotrope predict . --data NEW_DATA`\n\n';
  const elsewhere =
    job.model.classifier === undefined
      ? 'Export it for other programs: `heliotrope export . --format onnx`'
      : 'In Python, load this folder with `transformers.pipeline`.';
  const how =
    usage === undefined
      ? 'Load `model.safetensors` into the PyTorch module that was trained.'
      : `${predicts}Evaluate it on your own data: \`${usage}\`\n\n${elsewhere}`;
  return `# ${job.name}\n\nA model trained with Heliotrope. \`run.yaml\` has its training settings.\n\n${how}\n`;
}
