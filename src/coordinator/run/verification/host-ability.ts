/** Whether a host has the software to check a run. `verifiable.ts` says whether any host could. */

import { CHECKS_NEED } from '../../../api/schemas/quote-text.ts';
import { requiredCapabilities } from '../../../exchange/protocol/run-file/requirements.ts';
import { findPytorch } from '../../../ml/accelerator/install/environment.ts';
import { packagesFor, packagesOf } from '../../../ml/engine-choice/offered-capabilities.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { pyTorchReasonOf } from './steps/gradient-thread.ts';
import { coarsestBaseOf } from './steps/sampled-model.ts';

/** The Python packages that checks need, whichever engine and base format an island declares. */
export function verificationPackagesOf(run: Pick<PreparedRun, 'job' | 'parameterCount' | 'trainedCount'>): string[] {
  const base = coarsestBaseOf(run.job, run.parameterCount - run.trainedCount);
  if (pyTorchReasonOf(run, { engine: 'pytorch', base }) === undefined) return [];
  return packagesFor([...requiredCapabilities(run.job), ...(base === 'nf4' ? [base] : [])]);
}

/** Those of the packages that this machine has. Not cached, so that an installation needs no restart. */
export async function installedPackages(environment: NodeJS.ProcessEnv): Promise<readonly string[]> {
  const python = findPytorch(environment)?.python;
  return python === undefined ? [] : packagesOf(python, environment);
}

/**
 * @param needed from {@link verificationPackagesOf}
 * @param verifiers the packages of each trusted verifier that would get the run's checks
 * @returns undefined if this host or one of the verifiers can recompute the checks
 */
export async function whyHostCannotVerify(
  needed: readonly string[],
  environment: NodeJS.ProcessEnv,
  verifiers: readonly (readonly string[])[] = [],
): Promise<string | undefined> {
  const missingFrom = (found: readonly string[]): string[] => needed.filter((name) => !found.includes(name));
  if (needed.length === 0 || verifiers.some((found) => missingFrom(found).length === 0)) return undefined;
  const missing = missingFrom(await installedPackages(environment));
  if (missing.length === 0) return undefined;
  const what = missing.includes('torch') ? 'PyTorch' : missing.join(' and ');
  return `${CHECKS_NEED} ${what}, which the server lacks. Its operator can run \`heliotrope pytorch install\`, or connect a trusted verifier`;
}
