/**
 * The tests that a diff can affect, for `npm run test:changed`. A test of a whole command reaches nearly all of `src/`,
 * so most changes can affect more tests than fit into a few minutes. The tests are therefore ranked, the nearest first.
 */
import type { Durations } from './durations.ts';
import { distancesFrom, foldersOf, gitPaths, type References } from './references.ts';
import { isPython, programsOf, testFiles } from './tiers.ts';

/** In recorded durations, which four workers share. With lint, types and the builds, that makes five minutes. */
export const BUDGET_SECONDS = 800;

/** Files that every test uses without naming them. */
const USED_BY_VITEST =
  /^(package(-lock)?\.json|vitest\.config\.ts|test\/(setup|bundled-entries|canned-samples|equal-bytes|reused?-\w+)\.\w+|scripts\/build\/bundle\.mjs)$/;
const USED_BY_PYTEST = /^python\/(pyproject\.toml|tests\/conftest\.py)$/;
/** The distance of a test from those files: further than any import. */
const FAR = 100;

export interface Diff {
  /** What the work tree is compared with. */
  readonly base: string;
  readonly files: readonly string[];
}

/** The files that differ from where the branch left `base`, committed or not. A moved file counts under both names. */
function diffWith(base: string): Diff {
  const tracked = gitPaths('diff', '--name-only', '--no-renames', '--merge-base', base, '--');
  return { base, files: [...tracked, ...gitPaths('ls-files', '--others', '--exclude-standard')] };
}

/**
 * @param since a revision. By default, the branch `main`, and the last commit if nothing differs from `main`.
 * @throws Error if git does not know the revision
 */
export function readDiff(since: string | undefined): Diff {
  const isKnown = (revision: string): boolean => {
    try {
      return gitPaths('log', '-1', '--format=%H', '--end-of-options', revision, '--').length > 0;
    } catch {
      return false;
    }
  };
  if (since !== undefined && !isKnown(since))
    throw new Error(`git knows no revision ${since}. Give --since a commit or a branch, such as HEAD~3.`);
  if (since !== undefined) return diffWith(since);
  const diff = diffWith(['main', 'origin/main'].find(isKnown) ?? 'HEAD');
  return diff.files.length === 0 ? diffWith('HEAD~') : diff;
}

/** What a test depends on without naming it. */
function impliedBy(test: string, changed: readonly string[], references: References): readonly string[] {
  // It checks the paths and the pages that any file mentions.
  if (test === 'test/docs.test.ts') return changed;
  const programs = isPython(test) ? [] : programsOf(test, references);
  return [
    ...(test.startsWith('test/web/') || programs.includes('chromium') ? ['web'] : []),
    ...(programs.includes('pytorch') ? ['python/src'] : []),
  ];
}

const wordsOf = (file: string): string[] =>
  file
    .replace(/^(python\/(src\/heliotrope|tests)|src|test)\/|(\.test)?\.\w+$|test_/g, '')
    .split(/[/_-]/)
    .map((word) => word.replace(/s$/, ''));

/** @returns every test file that the changed files can affect, the most likely to fail first */
export function affectedTests(changed: readonly string[], files: readonly string[], references: References): string[] {
  const tests = testFiles(files);
  const users = new Map<string, string[]>();
  const add = (user: string, used: readonly string[]): void => {
    for (const each of used) (users.get(each) ?? users.set(each, []).get(each)!).push(user);
  };
  // The product can start the Python engine, but does so only in the tests that have PyTorch.
  for (const file of files)
    add(
      file,
      references.of(file).filter((used) => !(file.startsWith('src/') && isPython(used))),
    );
  for (const test of tests) add(test, impliedBy(test, changed, references));
  // A file that names a folder may read anything below it.
  const distances = distancesFrom(changed, (from) => [...(users.get(from) ?? []), ...foldersOf(from).slice(0, 1)]);

  const distanceOf = (test: string): number | undefined =>
    distances.get(test) ??
    (changed.some((file) => (isPython(test) ? USED_BY_PYTEST : USED_BY_VITEST).test(file)) ? FAR : undefined);
  const changedWords = changed.map((file) => new Set(wordsOf(file)));
  /** `test/` mirrors `src/`, and tests are named after their subject. */
  const sharedWords = (test: string): number =>
    Math.max(...changedWords.map((words) => [...new Set(wordsOf(test))].filter((word) => words.has(word)).length));
  return tests
    .filter((test) => distanceOf(test) !== undefined)
    .map((test) => ({ test, rank: distanceOf(test) === 0 ? -FAR : distanceOf(test)! - sharedWords(test) }))
    .toSorted((a, b) => a.rank - b.rank)
    .map(({ test }) => test);
}

/** The changed test files, and the first of the others that fit into the budget. */
export function withinBudget(ranked: readonly string[], changed: readonly string[], durations: Durations): string[] {
  let secondsLeft = BUDGET_SECONDS;
  return ranked.filter((test) => {
    const seconds = durations.get(test) ?? 0;
    if (seconds > secondsLeft && !changed.includes(test)) return false;
    secondsLeft -= seconds;
    return true;
  });
}
