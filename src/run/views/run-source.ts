import type { Registry } from 'prom-client';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Checkpoint, IslandDetail, IslandView, Run, RunCommand, RunLine, Site } from '../../report/api-schema.ts';
import type { Submission } from '../lifecycle/submitted-run.ts';

/**
 * One run as the API needs it, alive or over: what is only known at this moment is asked of it here; how it came there is read from its store, alike for both. The API
 * makes its answers of that (`api/`), and decides who may ask and do what.
 */
export interface RunSource {
  /** The name of its folder, by which paths name it. */
  readonly run: string;
  readonly folder: string;
  /** Its run file, as it was resolved. */
  readonly job: Job;
  readonly parameters: number;
  /** Asked once a second while a page is open: it must be cheap with ten thousand islands. */
  now(): RunNow;
  /** Of all islands that it knows, also those that are gone. */
  islands(): readonly IslandView[];
  /** How good the model is at each site, where each measures it on examples of its own; not for everybody who sees the run. */
  sites(): readonly Site[];
  /** What only that island's page shows; undefined where nobody can tell. */
  home(island: string): Promise<IslandHome | undefined>;
  /** Records and series. */
  readonly history: Pick<RunStore, 'records' | 'series'>;
  /** The newest first. */
  checkpoints(): Promise<readonly Checkpoint[]>;
  /**
   * The model as it was then, in Hugging Face's layout, in a folder that stays until it is released.
   *
   * @throws HelioError HELIO-1005 when there is no such checkpoint any more
   */
  model(checkpoint: string): Promise<{ readonly folder: string; release(): void }>;
  /** What can be done with it now, by somebody who may. */
  possible(): readonly RunAction[];
  /** @throws HelioError when that is not possible now: it says why */
  act(command: RunCommand): Promise<void>;
  /** Makes an invitation. @returns its link */
  invite(terms: { readonly uses: number; readonly expiresS: number }): Promise<string>;
  /** Of a run that is alive; each carries the label `run`. */
  readonly metrics?: Registry;
}

/** What the API cannot read from the run file or the store. */
export type RunNow = Pick<
  Run,
  | 'state'
  | 'standing'
  | 'startedAtS'
  | 'endedAtS'
  | 'runStep'
  | 'islands'
  | 'validationLoss'
  | 'trainingLoss'
  | 'accuracy'
  | 'tokens'
  | 'tokensPerS'
  | 'wallS'
  | 'merges'
  | 'nextMergeStep'
  | 'endsAtS'
  | 'bytes'
  | 'energy'
  | 'joinRequests'
  | 'invitation'
  | 'onlyHere'
>;

export type IslandHome = Pick<IslandDetail, 'timeZone' | 'day' | 'forecast' | 'may' | 'mode'>;

export type RunAction = Run['may'][number];

/** All runs that one address shows. */
export interface Runs {
  /** A line of each, the newest first (`lineOf` makes one). */
  list(): Promise<readonly RunLine[]>;
  /** `latest` is the newest. @throws HelioError when its folder cannot be read */
  find(run: string): Promise<RunSource | undefined>;
  /** Begins another. @returns its name and a link for islands @throws HelioError what is wrong with it, or that no runs are taken here */
  submit(submission: Submission): Promise<{ readonly run: string; readonly invitation: string }>;
}
