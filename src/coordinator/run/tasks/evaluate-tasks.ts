import { existsSync, realpathSync } from 'node:fs';
import path from 'node:path';
import { loadTask, type TaskOptions } from '../../../data/tasks/read-task.ts';
import { taskError } from '../../../data/tasks/task.ts';
import type { DeviceOption } from '../../../ml/engine-choice/open-inference.ts';
import type { TaskResult } from '../../../ml/inference/score-task.ts';
import { findModel } from '../../run-folder/find-model.ts';
import { checkModel } from '../../run-folder/model-checks.ts';
import { requireRunnableModel } from '../checkpoints/trained-model.ts';
import { TaskScorer } from './task-scorer.ts';

export interface TaskListener {
  notify(notice: string): void;
  /** Called once all tasks are validated, before the forward passes. */
  onReady(): void;
  onProgress(task: string, share: number): void;
  onResult(result: TaskResult): void;
}

/** Scores a run, model folder or Hub model on task files. @returns the model's folder */
export async function evaluateTasks(
  runs: string,
  run: string,
  files: readonly string[],
  options: TaskOptions & DeviceOption,
  listener: TaskListener,
): Promise<string> {
  const tasks = await Promise.all(files.map((file) => loadTask(file, options, findData)));
  const folder = await findModel(runs, run);
  requireRunnableModel(folder);
  for (const warning of await checkModel(folder)) listener.notify(warning);
  const scorer = new TaskScorer(folder, undefined, {
    device: options.device,
    notify: (notice) => listener.notify(notice),
  });
  try {
    for (const notice of scorer.notices) listener.notify(notice);
    const encoded = tasks.map((task) => scorer.encode(task));
    for (const notice of encoded.flatMap(({ task, notices }) => [...task.notices, ...notices])) listener.notify(notice);
    listener.onReady();
    for (const each of encoded) {
      const result = await scorer.score(each, (share) => listener.onProgress(each.task.name, share));
      for (const notice of result.notices ?? []) listener.notify(notice);
      listener.onResult(result);
    }
  } finally {
    await scorer.close();
  }
  return folder;
}

/** lm-eval resolves `data_files` from the working directory, and a run file's tasks resolve them from the task file. */
function findData(named: string, from: string): string {
  const beside = path.isAbsolute(named) ? named : path.join(path.dirname(from), named);
  if (!existsSync(named)) return beside;
  if (!existsSync(beside) || realpathSync(beside) === realpathSync(named)) return named;
  throw taskError(
    from,
    `${named} exists both in the working directory and beside the task file`,
    "Give an absolute path, or run the command in the task file's folder.",
  );
}
