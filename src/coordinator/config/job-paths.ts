import path from 'node:path';
import { isTemplateText } from '../../data/chat/template.ts';
import { hubNameOf } from '../../data/hub/model.ts';
import { mapData } from '../../data/loading/data-access.ts';
import { isHubDataset } from '../../data/loading/hub-dataset-files.ts';
import { isWebFile } from '../../data/loading/web-files.ts';
import type { RlSettings } from '../../exchange/protocol/run-file/rl.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { placeOfTemplate } from './template-source.ts';

/** Applies `move` to every local path of the job. URLs and Hub names are unchanged. */
export function movePaths(job: Job, move: (file: string) => string): Job {
  const moved = (named: string): string => (isWebFile(named) || hubNameOf(named) !== undefined ? named : move(named));
  const { model } = job;
  const base = model.base === undefined ? {} : { base: moved(model.base) };
  const weights = model.weights === undefined ? {} : { weights: moved(model.weights) };
  const data = mapData(job, (named) => ('paths' in job.data && isHubDataset(named) ? named : moved(named)));
  const tasks = job.tasks?.map((task) => ({ ...task, file: move(task.file) }));
  const rl = job.rl && moveRlPaths(job.rl, move);
  return {
    ...data,
    model: { ...model, ...base, ...weights },
    ...(tasks && { tasks }),
    ...(rl && { rl }),
  };
}

/**
 * Applies `move` to the local paths of the `tokenizer` section. {@link movePaths} leaves them out, because a run
 * reads them only once and then has its own copy.
 */
export function moveTokenizerPaths(
  { tokenizer }: Job,
  move: (file: string) => string,
  moveTemplate: (named: string) => string = move,
): Job['tokenizer'] {
  const { chatTemplate: named } = tokenizer;
  const isLocal = named !== undefined && !isTemplateText(named) && hubNameOf(named) === undefined;
  return {
    ...tokenizer,
    ...('path' in tokenizer && { path: move(tokenizer.path) }),
    ...(isLocal && { chatTemplate: moveTemplate(named) }),
  };
}

/** The `tokenizer` section with paths that are valid from any folder. */
export const portableTokenizer = (job: Job, folder: string): Job['tokenizer'] =>
  moveTokenizerPaths(
    job,
    (file) => path.resolve(folder, file),
    (named) => placeOfTemplate(named, folder),
  );

/** The `tokenizer` section of a run's own run.yaml. The chat template is stored beside that tokenizer.json. */
export const storedTokenizer = ({ tokenizer }: Job): Job['tokenizer'] =>
  'path' in tokenizer || tokenizer.chatTemplate !== undefined ? { path: 'tokenizer.json' } : tokenizer;

function moveRlPaths(rl: RlSettings, move: (file: string) => string): RlSettings {
  const { reward, heldOut } = rl;
  return {
    ...rl,
    ...(heldOut === undefined ? {} : { heldOut: move(heldOut) }),
    ...(reward?.kind === 'function' ? { reward: { ...reward, file: move(reward.file) } } : {}),
    ...(reward?.kind === 'command' ? { reward: { ...reward, folder: move(reward.folder) } } : {}),
  };
}
