import type { SharedStores } from '../../api/host-options.ts';
import { Cluster } from '../../host/failover/cluster.ts';
import { type CommandContext, tell } from '../common/context.ts';

/** Several hosts that name the same database and the same blobs share their runs. Undefined where this one keeps some of them in its own folder. */
export async function joinCluster(
  { store, blobs, mostRuns = 1_000, reachedAt = [] }: SharedStores,
  { runs }: CommandContext,
): Promise<Cluster | undefined> {
  if (store === undefined || blobs === undefined || !/^postgres(ql)?:\/\//.test(store)) return undefined;
  return Cluster.join({ store, blobs, runs, mostRuns, reachedAt, say: tell });
}
