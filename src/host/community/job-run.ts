/** A job's run on its host: how it is submitted and resumed, and what the job's row shows of it. */

import { storedJobOf, storeJob } from '../../coordinator/config/run-file.ts';
import type { Submission } from '../../coordinator/config/submitted-run.ts';
import { findingsIn, writeFindings } from '../../coordinator/run/verification/findings-file.ts';
import type { RunSource } from '../../coordinator/run/views/run-source.ts';
import { emissionsOf } from '../../energy/accounting/emissions.ts';
import { qualityOfTotal } from '../../energy/figure.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { HelioError } from '../../util/errors.ts';
import { type JobRecord, type Progress, sharingOf } from './job-record.ts';
import type { Services } from './services.ts';

/** The part of the host's `RunSupervisor` and `RunRegistry` that a job uses. */
export interface HostedRun {
  readonly stage:
    | { readonly kind: 'preparing' | 'awaiting' | 'paused' | 'over' }
    | { readonly kind: 'live'; readonly source: RunSource }
    | { readonly kind: 'failed'; readonly error: HelioError };
  stop(): void;
  pause(): Promise<void>;
  broke(error: unknown): void;
}
export interface HostRuns {
  hosted(run: string): HostedRun | undefined;
  find(run: string): Promise<RunSource | undefined>;
  submit(
    submission: Submission,
    check: (job: Job) => Promise<Job>,
    place: undefined,
    dataRoots: readonly string[],
  ): Promise<unknown>;
  resume(run: string): Promise<void>;
  remove(run: string): Promise<void>;
}

export async function submitRun(job: JobRecord, runs: HostRuns, { store, tenants, files }: Services): Promise<void> {
  const { id, plan } = job;
  // An earlier attempt may have left a partial run.
  await runs.remove(id);
  const workspace = await files.of(await tenants.get(job.tenant));
  await runs.submit(
    { ...workspace.submissionOf(await store.fileOf(id), job.from), sharing: sharingOf(job) },
    async (read) => ({ ...read, name: id, ...(plan!.isLengthened && { stop: stopAfter(read, plan!.steps) }) }),
    undefined,
    workspace.data.roots,
  );
}

export async function resumeRun({ id, plan }: JobRecord, runs: HostRuns, { folder }: RunSource): Promise<void> {
  if (plan!.isLengthened) lengthen(folder, plan!.steps);
  await runs.resume(id);
}

/** Makes `steps` the run's only stop rule, since another that was met would end it again at once. */
const stopAfter = ({ stop, islands }: Job, steps: number): Job['stop'] => ({
  steps,
  ...((stop.totalSteps ?? stop.epochs) !== undefined && { totalSteps: steps * islands }),
});

function lengthen(folder: string, steps: number): void {
  const job = storedJobOf(folder);
  // No island that joined with the earlier length is still rented, so verification can continue with the new one.
  writeFindings(folder, { ...findingsIn(folder), basis: '' });
  storeJob(folder, { ...job, stop: stopAfter(job, steps) });
}

export function jobProgressOf(source: RunSource, before: Progress): Progress {
  const { state, standing, runStep, trainedStep, tokens, validationLoss, energy, endsAtS, islands, work } =
    source.now();
  // A finished run stays hosted while its model is saved.
  const isWorking = islands.training > 0 || state === 'concluding' || state === 'finished';
  return {
    step: runStep,
    trainedStep,
    tokens,
    work: work ?? before.work,
    validationLoss: validationLoss ?? before.validationLoss,
    energyWh: energy?.totalWh ?? before.energyWh,
    energyQuality: energy ? qualityOfTotal(energy.qualityWh) : before.energyQuality,
    gCO2e: energy?.attributionalG ?? before.gCO2e,
    emissions: energy ? emissionsOf(energy) : before.emissions,
    endsAtS,
    hasModel: false,
    waiting: isWorking ? null : standing,
  };
}
