import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { HelioError } from '../../util/errors.ts';
import { isHeldOut } from '../examples.ts';
import { cachedDatasetFiles } from '../loading/hub-dataset-files.ts';
import { type FieldKeys, namedFieldsOf } from '../named-fields.ts';
import { HubUnavailable } from './client.ts';
import { findParquet } from './dataset.ts';
import { DatasetClient } from './dataset-client.ts';
import { parseDatasetName } from './dataset-name.ts';
import { sampleRowGroups, shownPath } from './row-groups.ts';

export interface TrainingRowGroup {
  /** File and row group, for messages. */
  readonly source: string;
  /** Fetches the rows that are not held out, as lines of JSON. */
  lines(): Promise<readonly string[]>;
}

export interface HubEvents {
  readonly say: (sentence: string) => void;
  /** Called with the cause of each failed request, and with undefined when a retry succeeds. */
  readonly onOutage: (cause: string | undefined) => void;
}

const FIRST_BACKOFF_MS = 1_000;
const MAX_BACKOFF_MS = 60_000;

/**
 * One epoch of a streamed data set. Failed requests are retried forever: skipping a row group would change the order.
 *
 * @throws HelioError HELIO-1003 when a file is not Parquet or has no text column
 */
export async function* trainingRowGroups(
  pinned: string,
  { heldOut, ...keys }: FieldKeys & { readonly heldOut: number },
  { say, onOutage }: HubEvents,
): AsyncGenerator<TrainingRowGroup, undefined> {
  async function retrying<T>(request: () => Promise<T>): Promise<T> {
    for (let failures = 0; ; failures++) {
      try {
        const result = await request();
        if (failures > 0) onOutage(undefined);
        return result;
      } catch (error) {
        if (!(error instanceof HubUnavailable || (error instanceof HelioError && error.code === 'HELIO-4009')))
          throw error;
        onOutage(error.what);
        await sleep(Math.min(MAX_BACKOFF_MS, FIRST_BACKOFF_MS * 2 ** failures));
      }
    }
  }
  const name = parseDatasetName(pinned);
  const field = namedFieldsOf(keys);
  // A new client for each request reads the token again, so `hf auth login` takes effect in a running host.
  const connect = (revision: string) => new DatasetClient(name.repo, revision, process.env, { say });
  const { commit, files } = await retrying(() => findParquet(name, connect));
  const groups = sampleRowGroups(files, field, (file, start, end) =>
    retrying(() => connect(commit).range(commit, file, start, end, 2)),
  );
  let [groupsSeen, rowsSeen] = [0, 0];
  for await (const group of groups) {
    const [ordinal, firstRow] = [groupsSeen++, rowsSeen];
    rowsSeen += group.rows;
    yield {
      source: `${shownPath(group.file)}, row group ${group.index}`,
      async lines() {
        if (ordinal >= name.rowGroups!) return group.lines();
        // The rows read at startup are cached on disk, so read them from there, with the same validation split.
        const cached = cachedDatasetFiles(pinned, field)?.[ordinal];
        const lines = cached === undefined ? await group.lines() : readFileSync(cached, 'utf8').trimEnd().split('\n');
        return lines.filter((_, row) => !isHeldOut(firstRow + row, heldOut));
      },
    };
  }
}
