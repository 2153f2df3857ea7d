/** Which test files run in `npm test`, and which in `npm run test:integration`. */
import path from 'node:path';
import type { Durations } from './durations.ts';
import { distancesFrom, type References } from './references.ts';
import { REAL } from './test-files.ts';

export type Tier = 'fast' | 'integration';

/** A file that takes longer belongs to the integration tier, unless one of the next two lists has it. */
export const MAX_FAST_SECONDS = 10;

/** Each follows a user through real processes. */
export const JOURNEYS: readonly string[] = [
  // Training, a crash of the coordinator or of an island, Ctrl-C and resuming.
  'test/e2e/train.test.ts',
  'test/e2e/host.test.ts',
  // Fine-tuning, and the commands around a run.
  'test/e2e/bases.test.ts',
  'test/e2e/commands.test.ts',
  'test/e2e/delivery.test.ts',
  'test/coordinator/rl/runs.test.ts',
  // A federation.
  'test/e2e/secure-aggregation.test.ts',
  'test/e2e/federated-learning.test.ts',
  'test/e2e/question.test.ts',
  // A paid job.
  'test/e2e/community-quickstart.test.ts',
  'test/e2e/market.test.ts',
  'test/api/client/tenant.test.ts',
  // A home.
  'test/e2e/home.test.ts',
  'test/e2e/home-commands.test.ts',
];

/** Like a linter, these check the whole repository, so any change can fail them. */
const REPOSITORY_CHECKS: readonly string[] = [
  'test/docs.test.ts',
  'test/no-text-matching.test.ts',
  'test/exchange/combinations/validation.test.ts',
  'test/compat/public-interface.test.ts',
  'test/scripts/tiers.test.ts',
];

/** However fast, these need something that no script installs. */
const NEVER_FAST: readonly string[] = [
  // Downloads a model from the Hugging Face Hub.
  'test/e2e/real-base.test.ts',
  // Runs `ps`, which minimal systems lack.
  'test/energy/provider/process-load.test.ts',
];

export const isPython = (file: string): boolean => file.endsWith('.py');

/** The test files of both tiers among `files`. `npm run test:real` has the others. */
export const testFiles = (files: readonly string[]): string[] =>
  files.filter(
    (file) => /^test\/.*\.test\.ts$|^python\/tests\/(.*\/)?test_[^/]*\.py$/.test(file) && !path.matchesGlob(file, REAL),
  );

/** The scripts of scripts/install/ that a test uses. Tests find other programs only through these scripts. */
export function programsOf(file: string, references: References): string[] {
  // The traced GPU is compiled from C++.
  if (isPython(file)) return ['pytorch', 'compiler'];
  const isHelper = (each: string): boolean => /^(test|scripts\/test)\//.test(each) && !each.endsWith('.test.ts');
  const used = distancesFrom([file], (from) => (from === file || isHelper(from) ? references.of(from) : []));
  return [...used.keys()].flatMap((each) => /^scripts\/install\/([\w-]+)\.mjs$/.exec(each)?.[1] ?? []);
}

/** @returns undefined for a file without a recorded duration */
export function tierOf(file: string, durations: Durations, references: References): Tier | undefined {
  const seconds = durations.get(file);
  if (seconds === undefined) return undefined;
  const isFast = seconds <= MAX_FAST_SECONDS || JOURNEYS.includes(file) || REPOSITORY_CHECKS.includes(file);
  return isFast && !NEVER_FAST.includes(file) && programsOf(file, references).length === 0 ? 'fast' : 'integration';
}
