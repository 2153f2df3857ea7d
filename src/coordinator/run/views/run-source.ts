import type { Registry } from 'prom-client';
import type { RunCommand } from '../../../api/schemas/commands.ts';
import type { Checkpoint } from '../../../api/schemas/history.ts';
import type { IslandDetail, IslandView, Site } from '../../../api/schemas/islands.ts';
import type { Run, RunLine } from '../../../api/schemas/runs.ts';
import type { PublicProfile } from '../../../exchange/protocol/public-profile.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Submission } from '../../config/submitted-run.ts';
import type { HandOverControl } from '../../features/hand-over/server.ts';
import type { BlobStore } from '../../store/blobs.ts';
import type { RunStore } from '../../store/run-store.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { OfferedCheckpoints } from '../publish/offered-checkpoints.ts';

/** The API's view of a live or ended run: its current state and stored history. The caller checks permissions. */
export interface RunSource {
  /** The name of the run's folder, used in URL paths. */
  readonly run: string;
  readonly folder: string;
  readonly job: Job;
  readonly parameters: number;
  /** The run's current status. Called once a second per open page, so it must be cheap with 10,000 islands. */
  now(): RunNow;
  /** All known islands, including those that have left. */
  islands(): readonly IslandView[];
  /** Model quality on each federation site's own examples. Not every viewer of the run may see it. */
  sites(): readonly Site[];
  /** Details for the island's own page, or undefined if they are unknown. */
  home(island: string): Promise<IslandHome | undefined>;
  /** Records and time series. */
  readonly history: Pick<RunStore, 'records' | 'series'>;
  /** Newest first. */
  checkpoints(): Promise<readonly Checkpoint[]>;
  /**
   * A checkpoint's model in the Hugging Face layout, in a folder that exists until it is released.
   * @throws HelioError HELIO-1005 if the checkpoint no longer exists
   */
  model(checkpoint: string): Promise<{ readonly folder: string; release(): void }>;
  /** The actions that the run's current state allows. */
  possible(): readonly RunAction[];
  /** @throws HelioError if the current state does not allow the command */
  act(command: RunCommand): Promise<void>;
  /** Creates an invitation. @returns its link */
  invite(terms: { readonly uses: number; readonly expiresS: number }): Promise<string>;
  /** By island: what its owner consents to show on a public page. */
  publicProfiles?(): ReadonlyMap<string, PublicProfile>;
  /** Prometheus metrics of a live run, labeled by `run`. */
  readonly metrics?: Registry;
  /** For a run that this process is training: what is needed to read its checkpoints, and to choose its islands. */
  readonly live?: {
    readonly prepared: PreparedRun;
    readonly store: RunStore;
    readonly blobs: BlobStore;
    readonly offered?: OfferedCheckpoints | undefined;
    readonly handOver?: HandOverControl | undefined;
    /** Revokes invitations, and disconnects the islands that joined with them. */
    revoke(invitations: readonly string[]): void;
    /** With the ID of the invitation that each island joined with. */
    islands(): readonly (IslandView & { readonly invitation: string | null })[];
  };
}

/** The fields of a run's overview that describe its current state, and are in neither the run file nor the store. */
export type RunNow = Pick<
  Run,
  | 'state'
  | 'standing'
  | 'startedAtS'
  | 'endedAtS'
  | 'runStep'
  | 'trainedStep'
  | 'islands'
  | 'validationLoss'
  | 'trainingLoss'
  | 'accuracy'
  | 'metrics'
  | 'metricsNotice'
  | 'modelNotices'
  | 'tasks'
  | 'tokens'
  | 'work'
  | 'tokensPerS'
  | 'wallS'
  | 'merges'
  | 'nextMergeStep'
  | 'endsAtS'
  | 'bytes'
  | 'energy'
  | 'joinRequests'
  | 'suspensions'
  | 'invitation'
  | 'onlyHere'
> & {
  /** With `checkpoints.keepBest`, the step of an ended run's model. */
  readonly bestStep?: number | undefined;
  /** For a run without `work`, because its host ended without a summary: the merged steps in its log. */
  readonly mergedSteps?: number | undefined;
  /** In an open run: one island alone has measured `validationLoss`. */
  readonly isLossUnconfirmed?: true | undefined;
  /** Notices of damaged lines in the logs that these figures come from. */
  readonly damage?: readonly string[];
};

export type IslandHome = Pick<IslandDetail, 'timeZone' | 'day' | 'forecast' | 'may' | 'mode'>;

export type RunAction = Run['may'][number];

export interface Runs {
  /** One list entry per run (see `lineOf`), newest first. */
  list(): Promise<readonly RunLine[]>;
  /** `latest` names the newest run. @throws HelioError if the run's folder cannot be read */
  find(run: string): Promise<RunSource | undefined>;
  /** Starts a run. @returns its name and an invitation @throws HelioError if invalid or no runs are accepted */
  submit(
    submission: Submission,
  ): Promise<{ readonly run: string; readonly invitation: string; readonly warnings?: string[] }>;
}

export const noSuchRunError = (run: string): HelioError =>
  new HelioError('HELIO-1005', `There is no run ${run}.`, 'List the runs with `heliotrope runs status`.');
