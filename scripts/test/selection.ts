/** Reads the command line of test.mjs, and selects the test files that it asks for. */
import { readFileSync } from 'node:fs';
import { affectedTests, readDiff, withinBudget } from './changed.ts';
import { type Durations, shards, totalSeconds } from './durations.ts';
import { type References, ROOT } from './references.ts';
import { isPython, JOURNEYS, programsOf, testFiles, tierOf } from './tiers.ts';

const SUITES = ['integration', 'changed', 'quick', 'soak', 'real'] as const;

export interface Request {
  readonly suite: 'fast' | (typeof SUITES)[number];
  /** Parts of paths. They select files of either tier, instead of the suite's own. */
  readonly filters: readonly string[];
  /** Passed on to vitest. */
  readonly vitestOptions: readonly string[];
  /** `index` counts from 1. */
  readonly shard?: { readonly index: number; readonly count: number };
  readonly records: boolean;
  /** For `fast`: whether to install the programs of the integration tier meanwhile. */
  readonly prefetches: boolean;
  /** For `changed`: whether to ignore the time budget. */
  readonly runsAll: boolean;
  /** For `changed`: the revision to compare with. */
  readonly since?: string;
}

/** @throws Error with a message for the user */
export function parseRequest(words: readonly string[]): Request {
  const rest = [...words];
  const has = (flag: string): boolean => rest.includes(flag) && rest.splice(rest.indexOf(flag), 1).length > 0;
  const optionValue = (flag: string): string | undefined => {
    const at = rest.findIndex((word) => word === flag || word.startsWith(`${flag}=`));
    if (at < 0) return undefined;
    return rest[at] === flag ? (rest.splice(at, 2)[1] ?? '') : rest.splice(at, 1)[0]!.slice(flag.length + 1);
  };
  if (has('--help') || has('-h')) throw new Error('CONTRIBUTING.md lists the test commands and their options.');
  const [suite = 'fast', second] = SUITES.filter((name) => has(`--${name}`));
  if (second !== undefined) throw new Error(`--${suite} and --${second} are different suites. Run one at a time.`);
  const [records, prefetches, runsAll, since, shard] = [
    has('--record'),
    has('--prefetch'),
    has('--all'),
    optionValue('--since'),
    optionValue('--shard'),
  ];
  if ((runsAll || since !== undefined) && suite !== 'changed')
    throw new Error('--all and --since are options of `npm run test:changed`. `.ci/run` runs both tiers.');
  const [index = 0, count = 0] = /^\d+\/\d+$/.test(shard ?? '') ? shard!.split('/').map(Number) : [];
  if (shard !== undefined && (index < 1 || index > count))
    throw new Error(`--shard cannot be "${shard}". Write INDEX/COUNT, such as 1/4.`);
  // The word after an option is its value, as in `-t NAME`, unless it is a path of tests.
  const takesValue = (word = ''): boolean =>
    /^-[^=]*$/.test(word) && !/^(-u|--update|--run|--silent|--no-.*)$/.test(word);
  const isFilter = (word: string, at: number): boolean =>
    !word.startsWith('-') && (/^(\.\/)?(test|python)\//.test(word) || !takesValue(rest[at - 1]));
  const vitestOptions = rest.filter((word, at) => !isFilter(word, at));
  if (records && (vitestOptions.length > 0 || suite === 'soak' || suite === 'real'))
    throw new Error('--record measures whole files of the two tiers. Give it only paths.');
  if (records && prefetches) throw new Error('--record would count the installers of --prefetch. Give only one.');
  const filters = rest.filter(isFilter);
  if (prefetches && (suite !== 'fast' || filters.length > 0))
    throw new Error('--prefetch is an option of `npm test` without paths. Other selections install what they need.');
  return {
    suite,
    filters,
    vitestOptions,
    records,
    prefetches,
    runsAll,
    ...(since === undefined ? {} : { since }),
    ...(shard === undefined ? {} : { shard: { index, count } }),
  };
}

export interface Repository {
  readonly files: readonly string[];
  readonly references: References;
  readonly durations: Durations;
  /** Whether the integration tier's large downloads have been made. */
  readonly hasPyTorch: boolean;
}

export interface Selection {
  readonly files: readonly string[];
  /** For `changed`: the files of the diff. */
  readonly changed?: readonly string[];
  /** What the user should know about the selection. */
  readonly note?: string;
}

function matching(filters: readonly string[], tests: readonly string[]): string[] {
  // Vitest accepts FILE:LINE.
  const parts = filters.map((filter) => filter.replace(ROOT, '').replace(/^\.\/|:\d+$/g, ''));
  const unknown = parts.find((part) => !tests.some((test) => test.includes(part)));
  if (unknown === undefined) return tests.filter((test) => parts.some((part) => test.includes(part)));
  const remedy =
    /(^|\/)real(\/|$)/.test(unknown) && !tests[0]?.startsWith('test/real/')
      ? 'Use `npm run test:real -- PATH`.'
      : 'Give a part of its path, such as test/exchange/outer.';
  throw new Error(`No test file of this suite matches "${unknown}". ${remedy}`);
}

function selectChanged({ since, runsAll }: Request, repository: Repository): Selection {
  const { files, references, durations, hasPyTorch } = repository;
  const { base, files: changed } = readDiff(since);
  // Files that still refer to a deleted file are affected too.
  const affected = affectedTests(changed, files, references.including(changed));
  // The first installation takes longer than the whole budget, so only a change that needs it starts it.
  const mayInstall = hasPyTorch || changed.some(isPython);
  const ready = affected.filter(
    (test) => mayInstall || changed.includes(test) || programsOf(test, references).length === 0,
  );
  const chosen = runsAll ? affected : withinBudget(ready, changed, durations);
  const others = affected.filter((test) => !chosen.includes(test));
  const minutes = Math.ceil(totalSeconds(others, durations) / 4 / 60);
  const lines = [
    `Files changed since ${base}: ${changed.length}. Test files that they can affect: ${affected.length}.`,
  ];
  if (others.length > 0) {
    const cost = `about ${minutes} more minutes${ready.length < affected.length ? ', and downloads of several GB' : ''}`;
    lines.push(
      `${chosen.length} are selected, to fit into five minutes. Add --all for the other ${others.length} (${cost}).`,
    );
  }
  return { files: chosen, changed, note: lines.join('\n') };
}

function selectUnsharded(request: Request, repository: Repository): Selection {
  const { suite, filters } = request;
  const { files, durations, references } = repository;
  const tests = suite === 'real' ? files.filter((file) => /^test\/real\/.*\.test\.ts$/.test(file)) : testFiles(files);
  if (suite === 'changed' && filters.length > 0)
    throw new Error(`test:changed selects its own files, and takes no "${filters[0]}". Name a revision with --since.`);
  if (filters.length > 0) return { files: matching(filters, tests) };
  const inTier = (tier: string): string[] => tests.filter((file) => tierOf(file, durations, references) === tier);
  switch (suite) {
    case 'fast':
    case 'integration':
      return { files: inTier(suite) };
    case 'quick':
      return { files: inTier('fast').filter((file) => !JOURNEYS.includes(file)) };
    case 'changed':
      return selectChanged(request, repository);
    case 'soak':
      // The files that try more cases in a soak, and those that run only there.
      return {
        files: tests.filter((file) => isPython(file) || /\/soak\.ts';$/m.test(readFileSync(ROOT + file, 'utf8'))),
      };
    case 'real':
      return { files: tests };
  }
}

/** @throws Error with a message for the user */
export function select(request: Request, repository: Repository): Selection {
  const selection = selectUnsharded(request, repository);
  const [option] = request.vitestOptions;
  if (option !== undefined && request.filters.length > 0 && selection.files.every(isPython))
    throw new Error(
      `${option} would go to vitest, but these are Python tests. Use \`npm run test:python -- ARGUMENTS\`.`,
    );
  if (request.shard === undefined) return selection;
  // Pytest and vitest run side by side, so each gets a like part of every shard.
  const { index, count } = request.shard;
  const byRunner = [selection.files.filter(isPython), selection.files.filter((file) => !isPython(file))];
  const files = byRunner.flatMap((files) => shards(files, count, repository.durations)[index - 1]!);
  return {
    ...selection,
    files,
    ...(files.length === 0 ? { note: `Shard ${index} of ${count} has no test file.` } : {}),
  };
}
