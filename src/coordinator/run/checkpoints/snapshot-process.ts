/** Child process that writes a checkpoint as a model folder. `snapshots.ts` starts it. */

import { answerParent } from '../../../util/background-process.ts';
import { openBlobs } from '../../run-folder/stores.ts';
import { type RunDescription, reopenRun } from './run-description.ts';
import { writeCheckpointModel } from './save-model.ts';

export interface SnapshotRequest {
  readonly run: RunDescription;
  readonly runFolder: string;
  readonly out: string;
  /** The arguments of `openBlobs`. */
  readonly store: { readonly url: string | undefined; readonly folder: string; readonly run: string };
  /** The blob hashes by part. */
  readonly named: Readonly<Record<string, string>>;
}

answerParent(async ({ run, runFolder, out, store, named }: SnapshotRequest) => {
  const { prepared, close } = reopenRun(run, runFolder);
  await writeCheckpointModel(out, prepared, openBlobs(store.url, store.folder, store.run, {}), named).finally(close);
});
