import { createHash, randomInt } from 'node:crypto';
import { existsSync, rmSync, statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import type { DataSource } from '../../coordinator/server/data-source.ts';
import type { SubmittedWork } from '../../coordinator/server/work-checks.ts';
import { trustedFiles } from '../../data-loading/data-files.ts';
import { streamedDatasetOf } from '../../data-loading/hub-dataset-files.ts';
import type { Assignment } from '../../island/core/trainer-interface.ts';
import { decodeFloats } from '../../protocol/frame.ts';
import { pyTorchReason } from '../../protocol/run-file/requirements.ts';
import { issuedIn } from '../../run-folder/invitations-file.ts';
import { HelioError } from '../../util/errors.ts';
import { streamPiecesAtomic } from '../../util/files.ts';
import type { Say } from '../../util/notices.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { RestorePoints } from '../checkpoints/restore-points.ts';
import { frozenFile, publishedFile } from '../prepare/parameters.ts';
import type { BuiltinRun, PreparedRun } from '../prepare/prepare-run.ts';
import { endStepChecks, findingsIn, SharedFindings } from './findings-file.ts';
import type { Claimed, Judgement } from './judge.ts';
import type { TrustedGradient } from './steps/host-recomputer.ts';
import { startStepChecks } from './steps/start-step-checks.ts';
import { hashData, hashSettings, hasSameInputs } from './steps/step-inputs.ts';
import { canRepeatRounds, whyUnverifiable } from './verifiable.ts';
import { RunChecks } from './verifier.ts';

export interface RecomputedRun {
  readonly run: string;
  readonly prepared: PreparedRun;
  /** Folder for the tokenized data and the base model, kept until verification ends. */
  readonly folder: string;
  readonly threads: number;
}

/**
 * Recomputes island rounds in a worker thread, with the same data order, the coordinator's parameters and the optimizer
 * state that the island revealed.
 */
export class RoundRecomputer {
  readonly #run: RecomputedRun;
  #thread: ThreadClient | undefined;

  constructor(run: RecomputedRun) {
    this.#run = run;
  }

  /** @throws HelioError HELIO-4004 if no training could have produced this optimizer state */
  async repeat(
    { island, device, shard, readsFixedShard, steps, tokens, update, work, parameters }: SubmittedWork,
    moments: Uint8Array,
  ): Promise<Judgement> {
    const { run, prepared, folder, threads } = this.#run;
    const { job, dataFolder, preparation, fragments } = prepared;
    const access = { kind: 'shared', data: job.data, folder: dataFolder } as const;
    const assignment: Assignment = {
      run,
      job: readsFixedShard ? { ...job, outer: { ...job.outer, dataAssignment: 'shards', handOver: false } } : job,
      fragments,
      island,
      data: { access, offer: { kind: 'private' }, shard, evaluates: false },
      preparation: JSON.stringify(preparation),
      base: await baseOf(prepared, folder),
      threads,
      device: 'cpu',
      stateFolder: folder,
      // The same numerics as a verified island: no quantized base, and the same micro-batches.
      checked: true,
    };
    const global = decodeFloats((await parameters).payload);
    const claimed: Claimed = { device, steps, tokens, update, work };
    this.#thread ??= new ThreadClient(new URL('./recompute-thread', import.meta.url), 'checking');
    return this.#thread.call('repeat', [assignment, global, claimed, moments]);
  }

  /** Stops the idle thread to free its memory. @param isOver also deletes the temporary files */
  async rest(isOver = false): Promise<void> {
    const thread = this.#thread;
    this.#thread = undefined;
    await thread?.end();
    if (isOver) rmSync(this.#run.folder, { recursive: true, force: true });
  }
}

const WRITING = new Map<string, Promise<void>>();

/** Writes the frozen base weights to one file, once and in chunks, so that the run is not blocked. */
async function baseOf(prepared: PreparedRun, folder: string): Promise<Assignment['base']> {
  const frozen = publishedFile(prepared) ?? frozenFile(prepared);
  if (frozen === null) return null;
  const file = path.join(folder, 'base.safetensors');
  if (existsSync(file)) return { file };
  // The checks of rounds and of steps may both need the file.
  const writing = WRITING.get(file) ?? streamPiecesAtomic(file, frozen.pieces()).finally(() => WRITING.delete(file));
  WRITING.set(file, writing);
  await writing;
  return { file };
}

export interface Verification {
  readonly checks: RunChecks;
  /** @param isOver whether the run has ended, so that temporary files can be deleted */
  readonly close: (isOver: boolean) => Promise<void>;
}

export interface VerificationOptions {
  readonly run: string;
  readonly prepared: PreparedRun;
  readonly folder: string;
  readonly say: Say;
  /** The data that islands are sent. Without them, only whole rounds are verified. */
  readonly data?: DataSource | undefined;
  readonly restorePoints?: RestorePoints | undefined;
  readonly trusted?: TrustedGradient | undefined;
  /** Ends the run, before work is paid that the host cannot check. */
  readonly fail?: (error: HelioError) => void;
  /** Refuses rented islands that cannot commit to steps, if the run can be verified. */
  readonly requiresStepChecks?: boolean | undefined;
}

/** Starts verifying the work of paid islands. Undefined if the run cannot be verified. */
export function startVerification(options: VerificationOptions): Verification | undefined {
  const { run, prepared, folder, say, data, restorePoints, trusted } = options;
  const { job, trainedCount } = prepared;
  const earlier = findingsIn(folder);
  if (whyUnverifiable(job, trainedCount) !== undefined) return void endStepChecks(folder, earlier);
  if (data === undefined && !canRepeatRounds(job, trainedCount)) return undefined;
  const basis = basisOf(prepared);
  const files = streamedDatasetOf(job) === undefined ? filesOf(job, prepared.dataFolder) : [];
  // Whole rounds also depend on the run's length, through the learning rate schedule.
  const isSameBasis = earlier.basis === '' || earlier.basis === basis;
  const repeatsRounds = isSameBasis && canRepeatRounds(job, trainedCount);
  const isSame = earlier.stepInputs === undefined ? isSameBasis : hasSameInputs(earlier.stepInputs, job, files);
  if (!isSame || (data === undefined && !repeatsRounds)) {
    if (job.market?.allowUnverified !== true)
      throw new HelioError(
        'HELIO-1001',
        'The run file or its data has changed, so the work of rented islands can no longer be checked.',
        'Undo the change. To pay the held work and all later work without checks, set market.allowUnverified: true.',
      );
    say('rented work is no longer verified, and held work is paid: the run file or its data has changed');
    return void endStepChecks(folder, earlier);
  }

  const stepInputs = earlier.stepInputs ?? { settings: hashSettings(job, files) };
  const findings = new SharedFindings(folder, { ...earlier, basis: earlier.basis || basis, stepInputs });
  const closing = new AbortController();
  // A run without rented islands never reads its data for this.
  let isHashed = stepInputs.data !== undefined;
  const keepDataHash = async (): Promise<void> => {
    if (isHashed) return;
    isHashed = true;
    try {
      const hashes = await hashData(files, closing.signal);
      if (!closing.signal.aborted) findings.keepStepInputs({ ...stepInputs, data: hashes });
    } catch (error) {
      if (!closing.signal.aborted)
        say(`could not record a hash of the run's data for verification: ${error}`, 'verification-failed');
    }
  };
  const checksFolder = path.join(folder, 'checks');
  const recomputer = new RoundRecomputer({ run, prepared, folder: checksFolder, threads: availableParallelism() });
  const requireSameData = (): void => {
    if (basisOf(prepared) !== basis) throw changed();
  };
  const common = { chanceOf: chancesIn(folder), random: () => randomInt(2 ** 40) / 2 ** 40, say, restorePoints };
  const steps =
    data &&
    startStepChecks({
      ...{ ...common, run, folder, data, requireSameData, trusted },
      prepared: prepared as BuiltinRun,
      onUnable: job.market?.allowUnverified ? undefined : (why) => options.fail?.(uncheckedError(why)),
      base: () => baseOf(prepared, checksFolder),
      findings: findings.steps.islands,
      keep(found) {
        findings.keepSteps(found);
        void keepDataHash();
      },
    });
  const checks = new RunChecks({
    ...{ ...common, job, steps, canRepeatRounds: repeatsRounds },
    requiresSteps: options.requiresStepChecks === true || pyTorchReason(job) !== undefined,
    async repeat(work, moments) {
      requireSameData();
      return recomputer.repeat(work, moments);
    },
    rest: () => void recomputer.rest(),
    mostWaiting: Math.max(1, Math.min(4, Math.floor(MAX_QUEUED_PARAMETERS / trainedCount))),
    findings: findings.rounds,
    keep: (found) => findings.keepRounds(found),
  });
  return {
    checks,
    async close(isOver) {
      closing.abort();
      await steps?.close();
      // A stopped run resumes its pending checks.
      await recomputer.rest(isOver && !Object.values(findings.steps.islands).some(({ pending }) => pending));
    },
  };
}

/** The verification probability of each invitation that this run issued to a provider. */
function chancesIn(folder: string): (invitation: string) => number | undefined {
  const chances = new Map<string, number | undefined>();
  return (invitation) => {
    if (chances.has(invitation)) return chances.get(invitation);
    // Another host's invitation is unknown here. Local ones are recorded before they are handed out.
    const issued = issuedIn(folder);
    chances.set(invitation, undefined);
    for (const { id, checked } of issued.values()) chances.set(id, checked);
    return chances.get(invitation);
  };
}

/** Total parameters of the rounds queued for recomputation. Each takes 12 to 16 bytes. */
const MAX_QUEUED_PARAMETERS = 200e6;

const uncheckedError = (why: string): HelioError =>
  new HelioError(
    'HELIO-5003',
    `The host cannot check the rented work, so the run has stopped: ${why.replace(/\.?$/, '.')}`,
    'Resume it once the host is repaired. To pay without checks, set market.allowUnverified: true.',
  );

const changed = (): HelioError =>
  new HelioError('HELIO-1003', "The run's data changed during training.", 'Restore the original data.');

/**
 * Hashes the inputs of a recomputation: the training settings and the sizes of the data files. An island keeps the
 * inputs it got on joining, so after a change its honest work would look wrong.
 */
export function basisOf({ job, dataFolder }: Pick<PreparedRun, 'job' | 'dataFolder'>): string {
  const { model, inner, batch, context, islands, seed, stop } = job;
  const files = filesOf(job, dataFolder).map((file) => [path.basename(file), sizeOf(file)]);
  const all = [model, inner, batch, context, islands, seed, stop.steps, files];
  return createHash('sha256').update(JSON.stringify(all)).digest('hex');
}

const sizeOf = (file: string): number | null => statSync(file, { throwIfNoEntry: false })?.size ?? null;

/** Empty if the files are gone, because a resumed run may no longer need them. */
function filesOf(job: PreparedRun['job'], folder: string): readonly string[] {
  try {
    return trustedFiles(job, folder);
  } catch {
    return [];
  }
}
