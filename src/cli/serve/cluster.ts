import type { SharedStores } from '../../api/host-options.ts';
import { Cluster } from '../../host/failover/cluster.ts';
import { type CommandContext, tell } from '../common/context.ts';

/**
 * Joins the cluster of hosts that share a PostgreSQL database and a blob store. Returns undefined if either store is
 * local.
 */
export async function joinCluster(
  { store, blobs, mostRuns = 1_000, reachedAt = [] }: SharedStores,
  { runs }: CommandContext,
): Promise<Cluster | undefined> {
  if (store === undefined || blobs === undefined || !/^postgres(ql)?:\/\//.test(store)) return undefined;
  return Cluster.join({ store, blobs, runs, mostRuns, reachedAt, say: tell });
}
