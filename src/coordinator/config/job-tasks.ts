import path from 'node:path';
import { encodeTask } from '../../data/tasks/encode-task.ts';
import { loadTask } from '../../data/tasks/read-task.ts';
import type { Task } from '../../data/tasks/task.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { permittedFiles } from './permitted-files.ts';

/**
 * Reads an entry of a run file's `tasks`. With `dataRoots`, every file is confined at every read, because a task file
 * names other files and may change between submission and scoring.
 * @param folder base of the run file's relative paths
 * @throws HelioError HELIO-1013 if the task is invalid, HELIO-1007 if it names a file outside `dataRoots`
 */
export async function loadJobTask(
  { file, dataRoots, ...options }: NonNullable<Job['tasks']>[number],
  folder: string,
): Promise<Task> {
  const permitted = (place: string): string => {
    if (dataRoots !== undefined) permittedFiles([place], dataRoots, false);
    return place;
  };
  return loadTask(permitted(path.resolve(folder, file)), options, (named, from) =>
    permitted(path.resolve(path.dirname(from), named)),
  );
}

/** Checks that every item of the job's tasks can be scored. @returns notices @throws as {@link loadJobTask} */
export async function checkJobTasks(
  job: Job,
  folder: string,
  tokenizer: Tokenizer,
  maxLength: number,
): Promise<readonly string[]> {
  const tasks = await Promise.all((job.tasks ?? []).map((entry) => loadJobTask(entry, folder)));
  return tasks.flatMap((task) => noticesOf(task, tokenizer, maxLength));
}

const noticesOf = (task: Task, tokenizer: Tokenizer, maxLength: number): readonly string[] => [
  ...task.notices,
  ...encodeTask(task, tokenizer, maxLength).notices,
];
