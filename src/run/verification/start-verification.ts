import { createHash, randomInt } from 'node:crypto';
import { existsSync, rmSync, statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import type { SubmittedWork } from '../../coordinator/server/work-checks.ts';
import { trustedFiles } from '../../data-loading/data-files.ts';
import type { Assignment } from '../../island/core/trainer-interface.ts';
import { decodeFloats } from '../../protocol/frame.ts';
import { issuedIn } from '../../run-folder/invitations-file.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { renamePathAsync } from '../../util/platform/files.ts';
import { ThreadClient } from '../../util/threads.ts';
import { frozenFile } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { findingsIn, writeFindings } from './findings-file.ts';
import type { Claimed, Judgement } from './judge.ts';
import type { RestorePoints } from './restore-points.ts';
import { whyUnverifiable } from './verifiable.ts';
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
    { island, device, shard, steps, tokens, update, work, parameters }: SubmittedWork,
    moments: Uint8Array,
  ): Promise<Judgement> {
    const { run, prepared, folder, threads } = this.#run;
    const { job, dataFolder, preparation, fragments } = prepared;
    const access = { kind: 'shared', data: job.data, folder: dataFolder } as const;
    const assignment: Assignment = {
      run,
      job,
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

/** Writes the frozen base weights to one file, once and in chunks, so that the run is not blocked. */
async function baseOf(prepared: PreparedRun, folder: string): Promise<Assignment['base']> {
  const frozen = frozenFile(prepared);
  if (frozen === null) return null;
  const file = path.join(folder, 'base.safetensors');
  if (existsSync(file)) return { file };
  makeFolder(folder);
  const target = await open(`${file}.tmp`, 'w');
  try {
    for (const piece of frozen.pieces()) await target.writeFile(piece);
  } finally {
    await target.close();
  }
  await renamePathAsync(`${file}.tmp`, file);
  return { file };
}

export interface Verification {
  readonly checks: RunChecks;
  /** @param isOver whether the run has ended, so that temporary files can be deleted */
  readonly close: (isOver: boolean) => Promise<void>;
}

/** Starts verifying the work of paid islands. Undefined if the run's rounds cannot be recomputed. */
export function startVerification({
  run,
  prepared,
  folder,
  say,
  restorePoints,
}: {
  readonly run: string;
  readonly prepared: PreparedRun;
  readonly folder: string;
  readonly say: (sentence: string) => void;
  readonly restorePoints?: RestorePoints | undefined;
}): Verification | undefined {
  if (whyUnverifiable(prepared.job, prepared.trainedCount) !== undefined) return undefined;
  const findings = findingsIn(folder);
  const basis = basisOf(prepared);
  if (findings.basis !== '' && findings.basis !== basis) {
    say('the work of rented islands is no longer verified: the run file or its data has changed');
    return undefined;
  }
  const chances = new Map<string, number | undefined>();
  const threads = availableParallelism();
  const recomputer = new RoundRecomputer({ run, prepared, folder: path.join(folder, 'checks'), threads });
  const checks = new RunChecks({
    job: prepared.job,
    chanceOf(invitation) {
      if (chances.has(invitation)) return chances.get(invitation);
      // Another host's invitation is unknown here. Local ones are recorded before they are handed out.
      chances.set(invitation, undefined);
      for (const { id, checked } of issuedIn(folder).values()) chances.set(id, checked);
      return chances.get(invitation);
    },
    async repeat(work, moments) {
      if (basisOf(prepared) !== basis) throw changed();
      return recomputer.repeat(work, moments);
    },
    rest: () => void recomputer.rest(),
    mostWaiting: Math.max(1, Math.min(4, Math.floor(MAX_QUEUED_PARAMETERS / prepared.trainedCount))),
    findings: { ...findings, basis },
    keep: (findings) => writeFindings(folder, findings),
    random: () => randomInt(2 ** 40) / 2 ** 40,
    say,
    restorePoints,
  });
  return { checks, close: (isOver) => recomputer.rest(isOver) };
}

/** Total parameters of the rounds queued for recomputation. Each takes 12 to 16 bytes. */
const MAX_QUEUED_PARAMETERS = 200e6;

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
