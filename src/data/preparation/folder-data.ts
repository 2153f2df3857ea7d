/** Keeps a new run from training or validating on the other splits of a folder. The stored run lists the files. */

import path from 'node:path';
import { isDefault } from '../../coordinator/config/draft.ts';
import { findClassRoot, isFolder } from '../../data/images/listing.ts';
import { filesOf } from '../../data/text/corpus-files.ts';
import { type FolderSplit, namedSplitsOf, splitsOfFolder } from '../../data/text/folder-splits.ts';
import { DEFAULT_VALIDATION_FRACTION } from '../../exchange/protocol/run-file/data.ts';
import { validationSources } from '../../exchange/protocol/run-file/job.ts';
import { isMixture, sourceJobs, withSourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { isRemoteData } from '../loading/data-files.ts';

const MAX_NAMED = 3;

const listed = (files: readonly string[]): string =>
  files.slice(0, MAX_NAMED).join(', ') + (files.length > MAX_NAMED ? ` and ${files.length - MAX_NAMED} more` : '');

interface WithNotices {
  readonly job: Job;
  readonly notices: readonly string[];
}

/** The paths of the files in the entry `named`, relative to it. None unless it is a local folder. */
function filesInFolder(named: string, folder: string): readonly string[] {
  const place = path.resolve(folder, named);
  return isRemoteData(named) || !isFolder(place)
    ? []
    : filesOf(named, folder).map((file) => path.relative(place, file));
}

export function withFolderSplits(job: Job, folder: string): WithNotices {
  const { data } = job;
  if (!('paths' in data)) return withImageSplits(job, folder);
  if (isMixture(job)) {
    const parts = sourceJobs(job).map((source) => withFolderSplits(source, folder));
    const split = parts.map((part) => part.job);
    return { job: withSourceJobs(job, split), notices: parts.flatMap(({ notices }) => notices) };
  }
  const training = withTrainingSplit(job, folder);
  const validation = withValidationSplit(training.job, folder);
  return { job: validation.job, notices: [...training.notices, ...validation.notices] };
}

/** A pretrained model validates on the `val` beside a `train` of class folders. The reader skips any test split. */
function withImageSplits(job: Job, folder: string): WithNotices {
  const { data, model } = job;
  const isOpen = model.base !== undefined && !data.private && isDefault(job, 'data.heldOut');
  if (!isOpen || !('images' in data) || data.validation !== undefined) return { job, notices: [] };
  const place = path.resolve(folder, data.images);
  const found = isFolder(place) ? findClassRoot(place, 'train') : undefined;
  if (found?.validation === undefined) return { job, notices: [] };
  const named = (split: string): string => path.join(data.images, path.relative(place, split));
  const [images, validation] = [named(found.root), named(found.validation)];
  return {
    job: { ...job, data: { ...data, images, validation: [validation] } },
    notices: [`The training data are ${images}, and the validation data are ${validation}. Other splits are not read.`],
  };
}

/** Takes the validation split of a folder in `data.validation`, or else its test split, but never training data. */
function withValidationSplit(job: Job, folder: string): WithNotices {
  const { data } = job;
  if (!('paths' in data)) return { job, notices: [] };
  const skipped: string[] = [];
  const validation = validationSources(job).flatMap((named) => {
    const names = filesInFolder(named, folder);
    if (names.length === 0) return [named];
    const trained = new Set(
      data.paths.flatMap((each) => (isRemoteData(each) ? [] : filesOf(each, folder, 'may be none'))),
    );
    const splits = namedSplitsOf(names);
    const files = names.map((name, i) => ({ file: path.join(named, name), split: splits[i] }));
    const untrained = files.filter(
      ({ file, split }) => split !== 'training' && !trained.has(path.resolve(folder, file)),
    );
    const used = [untrained.filter(({ split }) => split !== 'test'), untrained].find(({ length }) => length > 0);
    if (used === undefined || used.length === files.length) return [named];
    const kept = new Set(used);
    for (const each of files) if (!kept.has(each)) skipped.push(each.file);
    return used.map(({ file }) => file);
  });
  if (skipped.length === 0) return { job, notices: [] };
  return {
    job: { ...job, data: { ...data, validation } },
    notices: [
      `The validation data are ${listed(validation)}. Left out as a training or test split: ${listed(skipped)}. To validate on a file of those, list it in data.validation.`,
    ],
  };
}

function withTrainingSplit(job: Job, folder: string): WithNotices {
  const { data } = job;
  if (!('paths' in data)) return { job, notices: [] };
  const found: Record<FolderSplit, string[]> = { training: [], validation: [], test: [] };
  for (const named of data.paths) {
    const names = filesInFolder(named, folder);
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

/** For `eval --data`, which scores every file of a folder. */
export const mixedSplitNotices = (entries: readonly string[], folder: string): readonly string[] =>
  entries.flatMap((named) => {
    const splits = [...new Set(namedSplitsOf(filesInFolder(named, folder)))].filter((split) => split !== undefined);
    return splits.length < 2
      ? []
      : [
          `${named} has several splits (${splits.join(', ')}), and all are scored together. To score one, name its files.`,
        ];
  });
