/** Checks of the files that `data.validation` names. */
import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { DataError } from '../../data/data-keys.ts';
import type { Corpus, Passages } from '../../data/text/corpus.ts';
import { isRemoteData } from '../../data-loading/data-files.ts';
import { validationSources } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

/**
 * The SHA-256 of a run's local validation files. Losses on different files cannot be compared, so a resumed run must
 * find the same ones.
 *
 * @param stored the hash with which a resumed run began
 * @returns undefined without such files; a URL or Hub split is pinned by its name
 * @throws HelioError HELIO-1003 if the files have changed
 */
export async function validationHash(
  job: Job,
  files: readonly string[],
  stored: string | undefined,
): Promise<string | undefined> {
  const sources = validationSources(job);
  const hash = createHash('sha256');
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
