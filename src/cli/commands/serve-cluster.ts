import { Cluster } from '../../host/failover/cluster.ts';
import { type CommandContext, tell } from '../context.ts';

/** What `serve` is told of the stores that hosts share. */
export interface SharedStores {
  readonly store?: string;
  readonly blobs?: string;
  readonly mostRuns?: number;
  readonly reachedAt?: readonly string[];
}

/** Several hosts that name the same database and the same blobs share their runs. Undefined where this one keeps some of them in its own folder. */
export async function joinCluster(
  { store, blobs, mostRuns = 1_000, reachedAt = [] }: SharedStores,
  { runs }: CommandContext,
): Promise<Cluster | undefined> {
  if (store === undefined || blobs === undefined || !/^postgres(ql)?:\/\//.test(store)) return undefined;
  return Cluster.join({ store, blobs, runs, mostRuns, reachedAt, say: tell });
}
