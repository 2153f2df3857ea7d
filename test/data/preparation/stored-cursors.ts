import path from 'node:path';
import { runIdentity } from '../../../src/coordinator/run-folder/run-identity.ts';
import { openStores } from '../../../src/coordinator/run-folder/stores.ts';

/** The key under which the store in a run's folder has stream positions. */
export async function storedCursorKey(folder: string): Promise<string> {
  const run = runIdentity(path.basename(folder), folder);
  const { store } = await openStores({ store: undefined, blobs: undefined }, folder, run);
  return (await store.pinned('stream').finally(() => store.close()))!.model.key;
}
