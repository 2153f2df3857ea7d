import type { Cluster } from '../failover/cluster.ts';
import type { SqlQuery } from '../failover/tables.ts';
import type { Disk } from './disk.ts';
import type { JobRecord } from './job-record.ts';
import type { JobStore } from './job-store.ts';
import type { ServerPaths } from './tenant-errors.ts';
import type { TenantFiles } from './tenant-files.ts';
import type { Tenants } from './tenants.ts';

/** The services that the parts of a community server share on one host. */
export interface Services {
  readonly tenants: Tenants;
  readonly store: JobStore;
  readonly ask: SqlQuery;
  readonly files: TenantFiles;
  readonly disk: Disk;
  /** A job's log is also read on other hosts, which do not know this one's paths. */
  readonly paths: ServerPaths;
  readonly cluster: Cluster | undefined;
  /** This process in a cluster. A single host keeps its ID across restarts. */
  readonly host: string;
  /** Jobs that one host runs at the same time. */
  readonly maxJobs: number;
  /** Makes the scheduler and the runner look at the jobs now. */
  readonly wake: () => void;
  /** Puts a job's comparison with one machine into its run's report, if this host has the run. */
  readonly updateReport: (job: JobRecord) => Promise<void>;
  /** Tells a tenant who can read an upload. Only on the primary host. */
  readonly uploadNotice: () => Promise<string>;
  readonly onFault: (error: unknown, place: string) => void;
}
