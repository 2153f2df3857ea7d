import { createHash, randomInt } from 'node:crypto';
import { existsSync, rmSync, statSync } from 'node:fs';
import path from 'node:path';
import { trustedFiles } from '../../../data/loading/data-files.ts';
import { streamedDatasetOf } from '../../../data/loading/hub-dataset-files.ts';
import type { Assignment } from '../../../island/core/trainer-interface.ts';
import { HelioError } from '../../../util/errors.ts';
import { streamPiecesAtomic } from '../../../util/files.ts';
import type { Say } from '../../../util/notices.ts';
import { issuedIn } from '../../run-folder/invitations-file.ts';
import type { DataSource } from '../../server/data-source.ts';
import type { WorkChecks } from '../../server/work-checks.ts';
import type { RestorePoints } from '../checkpoints/restore-points.ts';
import { frozenFile, publishedFile } from '../prepare/parameters.ts';
import type { BuiltinRun, PreparedRun } from '../prepare/prepare-run.ts';
import { endStepChecks, findingsIn, writeFindings } from './findings-file.ts';
import type { TrustedGradient } from './steps/host-recomputer.ts';
import { startStepChecks } from './steps/start-step-checks.ts';
import { hashData, hashSettings, hasSameInputs } from './steps/step-inputs.ts';
import type { StepVerifier } from './steps/step-verifier.ts';
import { whyUnverifiable } from './verifiable.ts';

/** Writes the frozen base weights to one file, once and in chunks, so that the run is not blocked. */
async function baseOf(prepared: PreparedRun, folder: string): Promise<Assignment['base']> {
  const frozen = publishedFile(prepared) ?? frozenFile(prepared);
  if (frozen === null) return null;
  const file = path.join(folder, 'base.safetensors');
  if (!existsSync(file)) await streamPiecesAtomic(file, frozen.pieces());
  return { file };
}

export interface Verification {
  readonly checks: WorkChecks & { readonly steps: StepVerifier };
  /** @param isOver whether the run has ended, so that temporary files can be deleted */
  readonly close: (isOver: boolean) => Promise<void>;
}

export interface VerificationOptions {
  readonly run: string;
  readonly prepared: PreparedRun;
  readonly folder: string;
  readonly say: Say;
  /** The data that islands are sent. Without them, nothing can be verified. */
  readonly data?: DataSource | undefined;
  readonly restorePoints?: RestorePoints | undefined;
  readonly trusted?: TrustedGradient | undefined;
  /** Ends the run, before work is paid that the host cannot check. */
  readonly fail?: (error: HelioError) => void;
}

/** Starts verifying the work of paid islands. Undefined if the run cannot be verified. */
export function startVerification(options: VerificationOptions): Verification | undefined {
  const { run, prepared, folder, say, data, restorePoints, trusted } = options;
  const { job, trainedCount } = prepared;
  const earlier = findingsIn(folder);
  if (whyUnverifiable(job, trainedCount) !== undefined) return void endStepChecks(folder, earlier);
  if (data === undefined) return undefined;
  const basis = basisOf(prepared);
  const files = streamedDatasetOf(job) === undefined ? filesOf(job, prepared.dataFolder) : [];
  const isSameBasis = earlier.basis === '' || earlier.basis === basis;
  if (!(earlier.stepInputs === undefined ? isSameBasis : hasSameInputs(earlier.stepInputs, job, files))) {
    if (job.market?.allowUnverified !== true)
      throw new HelioError(
        'HELIO-1001',
        'The run file or its data has changed, so the work of rented islands can no longer be checked.',
        'Undo the change. To pay the held work and all later work without checks, set market.allowUnverified: true.',
      );
    say('rented work is no longer verified, and held work is paid: the run file or its data has changed');
    return void endStepChecks(folder, earlier);
  }

  let findings = { ...earlier, basis, stepInputs: earlier.stepInputs ?? { settings: hashSettings(job, files) } };
  const save = (change: Partial<typeof findings>): void => {
    findings = { ...findings, ...change };
    writeFindings(folder, findings);
  };
  const closing = new AbortController();
  // A run without rented islands never reads its data for this.
  let isHashed = findings.stepInputs.data !== undefined;
  const keepDataHash = async (): Promise<void> => {
    if (isHashed) return;
    isHashed = true;
    try {
      const hashes = await hashData(files, closing.signal);
      if (!closing.signal.aborted) save({ stepInputs: { ...findings.stepInputs, data: hashes } });
    } catch (error) {
      if (!closing.signal.aborted)
        say(`could not record a hash of the run's data for verification: ${error}`, 'verification-failed');
    }
  };
  const checksFolder = path.join(folder, 'checks');
  const requireSameData = (): void => {
    if (basisOf(prepared) !== basis) throw changed();
  };
  const chanceOf = chancesIn(folder);
  const steps = startStepChecks({
    ...{ run, folder, data, requireSameData, trusted, chanceOf, say, restorePoints },
    prepared: prepared as BuiltinRun,
    random: () => randomInt(2 ** 40) / 2 ** 40,
    onUnable: job.market?.allowUnverified ? undefined : (why) => options.fail?.(uncheckedError(why)),
    base: () => baseOf(prepared, checksFolder),
    findings: earlier.islands,
    keep({ islands, mergedTokens, recomputedTokens }) {
      const handedInTokens = earlier.handedInTokens + mergedTokens;
      save({ islands, handedInTokens, repeatedTokens: earlier.repeatedTokens + recomputedTokens });
      void keepDataHash();
    },
  });
  return {
    checks: { steps, isChecked: (invitation) => invitation !== null && chanceOf(invitation) !== undefined },
    async close(isOver) {
      closing.abort();
      await steps.close();
      // A stopped run resumes its pending checks.
      if (isOver && !Object.values(findings.islands).some(({ pending }) => pending))
        rmSync(checksFolder, { recursive: true, force: true });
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
