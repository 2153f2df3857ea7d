/** Keeps a new run from training on a folder's test and validation splits. The stored run lists the files. */
import path from 'node:path';
import { isFolder } from '../../data/images/listing.ts';
import { filesOf } from '../../data/text/corpus-files.ts';
import { type FolderSplit, splitsOfFolder } from '../../data/text/folder-splits.ts';
import { isRemoteData } from '../../data-loading/data-files.ts';
import { DEFAULT_VALIDATION_FRACTION } from '../../protocol/run-file/data.ts';
import { isMixture, sourceJobs, withSourceJobs } from '../../protocol/run-file/mixture.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

const MAX_NAMED = 3;

const listed = (files: readonly string[]): string =>
  files.slice(0, MAX_NAMED).join(', ') + (files.length > MAX_NAMED ? ` and ${files.length - MAX_NAMED} more` : '');

export function withFolderSplits(job: Job, folder: string): { readonly job: Job; readonly notices: readonly string[] } {
  const { data } = job;
  if (!('paths' in data)) return { job, notices: [] };
  if (isMixture(job)) {
    const parts = sourceJobs(job).map((source) => withFolderSplits(source, folder));
    const split = parts.map((part) => part.job);
    return { job: withSourceJobs(job, split), notices: parts.flatMap(({ notices }) => notices) };
  }
  const found: Record<FolderSplit, string[]> = { training: [], validation: [], test: [] };
  for (const named of data.paths) {
    const place = path.resolve(folder, named);
    const isSplit = !isRemoteData(named) && isFolder(place);
    const names = isSplit ? filesOf(named, folder).map((file) => path.relative(place, file)) : [];
    const splits = splitsOfFolder(names);
    if (splits.every((split) => split === 'training')) found.training.push(named);
    else for (const [i, name] of names.entries()) found[splits[i]!].push(path.join(named, name));
  }
  const isOpen = (data.validation ?? job.rl?.heldOut) === undefined && data.heldOut === DEFAULT_VALIDATION_FRACTION;
  const validation = isOpen && !data.private ? found.validation : [];
  const unused = validation.length > 0 ? found.test : [...found.validation, ...found.test];
  if (validation.length + unused.length === 0) return { job, notices: [] };
  return {
    job: { ...job, data: { ...data, paths: found.training, ...(validation.length > 0 && { validation }) } },
    notices: [
      ...(validation.length > 0
        ? [`The folder's validation split is the validation data: ${listed(validation)}.`]
        : []),
      ...(unused.length > 0
        ? [
            `Not trained on, as a test or validation split: ${listed(unused)}. Score it with \`heliotrope eval RUN --data FILE\`, or list it in data.paths to train on it.`,
          ]
        : []),
    ],
  };
}
