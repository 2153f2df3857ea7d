import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { IslandVerification } from '../../../market/agents/tenant/options.ts';
import type { OrderRequirements } from '../../../market/core/model/terms.ts';
import { flopPerTokenOf } from '../../../market/core/model/throughput.ts';
import { describeIslandVerification, MAX_REASON_CHARS } from '../../../market/core/model/verification.ts';
import type { RunVerification } from '../../../market/server/schema.ts';
import { HelioError } from '../../../util/errors.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { storedJobOf } from '../../config/run-file.ts';
import { hasRental, readRental } from '../../run-folder/rental-file.ts';
import { type Finding, type Findings, findingsIn } from '../verification/findings-file.ts';
import { verificationPackagesOf, whyHostCannotVerify } from '../verification/host-ability.ts';
import { whyUnverifiable } from '../verification/verifiable.ts';

/** The results of verification as the tenant's agent, the command line and the app need them. */

const WHY_NONE = 'its version of Heliotrope has no step checks, or the run file has changed';

/** With LoRA, `whyUnverifiable` counts the trained parameters itself. */
const whyNot = (job: Job, parameters: number): string | undefined =>
  whyUnverifiable(job, job.model.lora === undefined ? parameters : 0);

const whyNotIn = (folder: string, { flopPerToken }: OrderRequirements): string | undefined =>
  whyNot(storedJobOf(folder), flopPerToken / flopPerTokenOf(1));

/** A notice if the work of the run in `folder` cannot be verified; otherwise undefined. */
export function verificationNotice(folder: string, wants: OrderRequirements): string | undefined {
  const why = whyNotIn(folder, wants);
  return why && `the work of rented islands is not verified (docs/guides/verification.md): ${why}`;
}

/** @throws HelioError HELIO-1001 if work would be paid without checks, and the run file does not allow that */
export async function requireVerifiable(folder: string, wants: OrderRequirements): Promise<void> {
  const job = storedJobOf(folder);
  if (job.market?.allowUnverified === true) return;
  const parameterCount = wants.flopPerToken / flopPerTokenOf(1);
  const trainedCount = job.model.lora === undefined ? parameterCount : 0;
  const why =
    whyNotIn(folder, wants) ??
    (await whyHostCannotVerify(verificationPackagesOf({ job, parameterCount, trainedCount }), process.env));
  if (why !== undefined) throw unverifiedError(why);
}

export const unverifiedError = (why: string): HelioError =>
  new HelioError(
    'HELIO-1001',
    `The machines would be paid for work that is not checked: ${why.replace(/\.?$/, '.')}`,
    'To accept that, set market.allowUnverified: true in the run file.',
  );

/** The evidence against islands that failed verification, by public key. */
export const refutedIn = (folder: string): ReadonlyMap<string, string> =>
  new Map(
    Object.entries(findingsIn(folder).islands).flatMap(([key, { refuted }]) =>
      refuted === null ? [] : [[key, refuted] as const],
    ),
  );

const verificationOf = ({ method, stood, pending, payableTokens, forfeitedTokens }: Finding): IslandVerification => ({
  method: method ?? 'rounds',
  passed: stood,
  pending: pending ?? 0,
  payableTokens: payableTokens ?? 0,
  forfeitedTokens: forfeitedTokens ?? 0,
  ...(method === 'none' && { reason: WHY_NONE }),
});

/** `TenantOptions.verification` for the run in `folder`. */
export function verificationReader(
  folder: string,
  wants: OrderRequirements,
): () => (key: string) => IslandVerification | undefined {
  const reason = whyNotIn(folder, wants)?.slice(0, MAX_REASON_CHARS);
  const nothing = { passed: 0, pending: 0, payableTokens: 0, forfeitedTokens: 0 };
  const unverified = reason === undefined ? undefined : ({ method: 'none', ...nothing, reason } as const);
  return () => {
    const { islands } = findingsIn(folder);
    return (key) => (islands[key] === undefined ? unverified : verificationOf(islands[key]));
  };
}

/** Whether any island of the run has step checks, whose last results follow the end of training. */
export const hasStepChecks = (folder: string): boolean =>
  Object.values(shownFindings(folder).islands).some(({ method }) => method === 'steps');

/** A view of the run reports a damaged file instead of failing. */
function shownFindings(folder: string): Omit<Findings, 'basis'> & { readonly damage?: string } {
  try {
    return findingsIn(folder);
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    return { handedInTokens: 0, repeatedTokens: 0, islands: {}, damage: 'checks.json is damaged or unreadable' };
  }
}

function hasRented(folder: string): boolean {
  const { islands, damage } = shownFindings(folder);
  return hasRental(folder) || damage !== undefined || Object.keys(islands).length > 0;
}

/** Null if the run has rented no islands. */
export function runVerificationOf({
  folder,
  job,
  parameters,
}: {
  readonly folder: string;
  readonly job: Job;
  readonly parameters: number;
}): RunVerification | null {
  if (!hasRented(folder)) return null;
  const { islands: findings, damage } = shownFindings(folder);
  const islands = Object.entries(findings).map(([key, finding]) => {
    const { payableTokens: _, ...verification } = verificationOf(finding);
    return { island: finding.island, key, ...verification, refuted: finding.refuted };
  });
  return { whyNot: damage ?? whyNot(job, parameters) ?? null, islands };
}

/** {@link runVerificationOf} for a run that may not be hosted. */
export function storedVerificationOf(folder: string): RunVerification | null {
  if (!hasRented(folder) || !existsSync(path.join(folder, 'run.yaml'))) return null;
  return runVerificationOf({ folder, job: storedJobOf(folder), parameters: readRental(folder)?.parameters ?? 0 });
}

/** Says whether the work of the run's rented islands is verified, and gives the result of each. */
export function* verificationLines(folder: string): Generator<string> {
  const verification = storedVerificationOf(folder);
  if (verification === null) return;
  const { whyNot, islands } = verification;
  const { handedInTokens, repeatedTokens } = shownFindings(folder);
  if (whyNot !== null) yield `the work of rented islands is not verified: ${whyNot}`;
  else if (islands.length === 0) yield 'no work of rented islands has been verified yet';
  else if (repeatedTokens === 0 || handedInTokens === 0) yield 'verification of rented islands:';
  else {
    const share = Number(((100 * repeatedTokens) / handedInTokens).toPrecision(2));
    yield `verified by recomputing a random sample, ${share} % of the uploaded work`;
  }
  for (const each of islands) yield `  ${each.island}  ${sanitized(describeIslandVerification(each), 1_000)}`;
}
