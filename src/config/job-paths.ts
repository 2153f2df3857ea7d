import { mapData } from '../data-loading/data-access.ts';
import { isHubDataset } from '../data-loading/hub-dataset-files.ts';
import { isWebFile } from '../data-loading/web-files.ts';
import { hubNameOf } from '../hub/model.ts';
import type { RlSettings } from '../protocol/run-file/rl.ts';
import type { Job } from '../protocol/run-file/run-file.ts';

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

function moveRlPaths(rl: RlSettings, move: (file: string) => string): RlSettings {
  const { reward, heldOut } = rl;
  return {
    ...rl,
    ...(heldOut === undefined ? {} : { heldOut: move(heldOut) }),
    ...(reward?.kind === 'function' ? { reward: { ...reward, file: move(reward.file) } } : {}),
    ...(reward?.kind === 'command' ? { reward: { ...reward, folder: move(reward.folder) } } : {}),
  };
}
