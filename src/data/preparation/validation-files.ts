/** Checks of the files that `data.validation` names. */
import { createHash, hash as hashOf } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { DataError } from '../../data/data-keys.ts';
import { type ExampleSet, rowsOfSet } from '../../data/examples.ts';
import type { Corpus, Passages } from '../../data/text/corpus.ts';
import { validationSources } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { integer } from '../../util/format.ts';
import { isRemoteData } from '../loading/data-files.ts';

/**
 * The SHA-256 of a run's local validation files. Losses on different files cannot be compared, so a resumed run must
 * find the same ones.
 *
 * @param stored the hash with which a resumed run began
 * @param labels of images in class folders, whose files do not contain them
 * @returns undefined without such files; a URL or Hub split is pinned by its name
 * @throws HelioError HELIO-1003 if the files have changed
 */
export async function validationHash(
  job: Job,
  files: readonly string[],
  stored: string | undefined,
  labels = '',
): Promise<string | undefined> {
  const sources = validationSources(job);
  const hash = createHash('sha256').update(labels);
  const isLocal = sources.length > 0 && !sources.some(isRemoteData);
  for (const file of isLocal ? files : []) for await (const chunk of createReadStream(file)) hash.update(chunk);
  const current = isLocal ? hash.digest('hex') : undefined;
  if (stored === undefined || stored === current) return current;
  throw new DataError(
    'HELIO-1003',
    ({ validation }) =>
      `The files of ${validation} have changed since the run began, so its losses could not be compared.`,
    'Restore them, or start a new run. `heliotrope eval RUN --data FILE` scores the model on other data.',
  );
}

/** A hash of each example. Take them before the set is scaled. */
export function exampleKeys(set: ExampleSet): readonly string[] {
  const { features, targets } = rowsOfSet(set);
  const bytes = (row: number) => features(row) as Float32Array | Float64Array;
  return Array.from({ length: set.count }, (_, row) => hashOf('sha1', bytes(row), 'base64') + targets(row)[0]);
}

/** Warns of validation examples that are also trained on. Few distinct rows, as of categories, repeat by chance. */
export function sharedExampleNotices(trainingKeys: readonly string[], keys: readonly string[]): readonly string[] {
  const trained = new Set(trainingKeys);
  const shared = keys.filter((key) => trained.has(key)).length;
  if (shared === 0 || 2 * trained.size < trainingKeys.length) return [];
  return [
    `${integer(shared)} of the ${integer(keys.length)} examples of data.validation are also training examples, so the validation loss may be too low.`,
  ];
}

function layoutOf(passages: Passages): string | undefined {
  for (const { conversation, prompt } of passages.documents())
    return conversation !== undefined ? 'conversations' : prompt !== undefined ? 'prompts and completions' : 'text';
  return undefined;
}

/** Warns if the validation files start with another kind of record than the training data. */
export function layoutNotices({ training, validation }: Corpus): readonly string[] {
  const [trained, validated] = [layoutOf(training), layoutOf(validation)];
  if (trained === undefined || validated === undefined || trained === validated) return [];
  return [
    `data.validation has ${validated}, but the training data have ${trained}. The best checkpoint is chosen by the validation loss: give both the same layout, unless that is intended.`,
  ];
}
