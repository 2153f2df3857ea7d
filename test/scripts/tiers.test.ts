import { globSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import {
  readCpuSeconds,
  readDurations,
  SHARED,
  shards,
  startOrder,
  totalSeconds,
  updated,
} from '../../scripts/test/durations.ts';
import { References, ROOT, repositoryFiles } from '../../scripts/test/references.ts';
import { parseRequest, select } from '../../scripts/test/selection.ts';
import { MOSTLY_WAITING } from '../../scripts/test/test-files.ts';
import { JOURNEYS, MAX_FAST_SECONDS, programsOf, testFiles, tierOf } from '../../scripts/test/tiers.ts';

/** The CPU time that both tiers may take, in the unit of cpu-seconds.json. */
const MAX_CPU_SECONDS = 3_100;

const files = repositoryFiles();
const repository = { files, references: new References(files), durations: readDurations() };
const selected = (...words) => select(parseRequest(words), repository).files;
const [fast, integration] = [selected(), selected('--integration')];

describe('the tiers of this repository', () => {
  it('hold every file that vitest or pytest would collect, each once', () => {
    const collected = globSync(['test/**/*.test.ts', 'python/tests/**/{test_*,*_test}.py'], { cwd: ROOT });
    const listed = [...fast, ...integration, ...selected('--real')];
    const unlisted = collected.filter((file) => !listed.includes(file));
    expect(unlisted, `Run \`npm test -- --record ${unlisted.join(' ')}\``).toEqual([]);
    expect(listed.toSorted()).toEqual(collected.toSorted());
  });

  it('have no duration of a file that is gone', () => {
    const gone = [...repository.durations.keys()].filter((file) => !files.includes(file));
    expect(gone, 'Remove these from scripts/test/durations.json').toEqual([]);
  });

  it('have a CPU time for each file, and for no other', () => {
    const remedy = '`npm test -- --record FILE` adds a file, and removes those that are gone';
    expect([...readCpuSeconds().keys()].toSorted(), remedy).toEqual([...fast, ...integration, ...SHARED].toSorted());
  });

  it('stay within their CPU time', () => {
    const seconds = totalSeconds([...fast, ...integration, ...SHARED], readCpuSeconds());
    expect(seconds, 'Make tests cheaper, and record them again').toBeLessThanOrEqual(MAX_CPU_SECONDS);
  });

  it('run every journey in `npm test`', () => {
    expect(JOURNEYS.filter((file) => !fast.includes(file))).toEqual([]);
  });

  it('keep the recorded work of `npm test` within twelve minutes', () => {
    // Four workers share it, after about three minutes of installing, building and checking.
    expect(totalSeconds(fast, repository.durations) / 4).toBeLessThan(9 * 60);
  });

  it('test every folder in `npm test`, unless all its tests are slow or need another program', () => {
    const foldersOf = (tests) => new Set(tests.map((file) => file.split('/').slice(0, 2).join('/')));
    const without = [...foldersOf(integration).difference(foldersOf(fast))].filter((name) => !path.extname(name));
    expect(without.toSorted()).toEqual(['python/tests', 'test/browser', 'test/model-types', 'test/pytorch']);
  });

  it('are split into shards that hold each file once', () => {
    const parts = [1, 2, 3].map((index) => selected('--integration', '--shard', `${index}/3`));
    expect(parts.flat().toSorted()).toEqual(integration.toSorted());
    const seconds = parts.map((part) => totalSeconds(part, repository.durations));
    expect(Math.max(...seconds) / Math.min(...seconds)).toBeLessThan(1.1);
  });
});

describe('the tier of a file', () => {
  const sources = {
    'scripts/install/postgres.mjs': '',
    'test/store/server.ts': "import { find } from '../../scripts/install/postgres.mjs';",
    'test/store/sql.test.ts': "import { start } from './server.ts';",
    'test/store/types.test.ts': "import type { Server } from './server.ts';\n// See './server.ts'.",
    'python/tests/test_a.py': '',
  };
  const references = new References(Object.keys(sources), (file) => sources[file]);
  const tier = (file, seconds) => tierOf(file, new Map(seconds === undefined ? [] : [[file, seconds]]), references);

  it('follows its duration, and is unknown without one', () => {
    expect(tier('test/store/types.test.ts', MAX_FAST_SECONDS)).toBe('fast');
    expect(tier('test/store/types.test.ts', MAX_FAST_SECONDS + 0.1)).toBe('integration');
    expect(tier('test/store/types.test.ts', undefined)).toBeUndefined();
  });

  it('is integration if the file needs another program, also through a helper', () => {
    expect(programsOf('test/store/sql.test.ts', references)).toEqual(['postgres']);
    expect(tier('test/store/sql.test.ts', 0.1)).toBe('integration');
    expect(tier('python/tests/test_a.py', 0.1)).toBe('integration');
  });
});

describe('recording durations', () => {
  const names = Array.from({ length: 30 }, (_, index) => `${index}.test.ts`);
  const all = (seconds) => new Map(names.map((name) => [name, seconds]));

  it('removes the speed of the machine, and keeps the change of one file', () => {
    const measured = new Map([...all(4), ['0.test.ts', 1], ['new.test.ts', 2]]);
    const expected = new Map([...all(12), ['0.test.ts', 3], ['new.test.ts', 6]]);
    expect(updated(all(12), measured, [...expected.keys()])).toEqual(expected);
  });

  it('takes a few files as measured, keeps the others, and drops deleted ones', () => {
    const result = updated(all(12), new Map([['0.test.ts', 1.234]]), ['0.test.ts', '1.test.ts']);
    expect(Object.fromEntries(result)).toEqual({ '0.test.ts': 1.2, '1.test.ts': 12 });
  });

  it("scales a few files by the machine's speed if that is known, and many by their median", () => {
    expect(updated(all(12), new Map([['0.test.ts', 4]]), names, 0.5).get('0.test.ts')).toBe(2);
    expect(updated(all(12), all(4), names, 0.5)).toEqual(all(12));
  });

  it('balances shards, also of files without a duration', () => {
    const durations = new Map(Object.entries({ a: 2, b: 7, c: 3, d: 2 }));
    expect(shards([...durations.keys()], 2, durations)).toEqual([['b'], ['c', 'a', 'd']]);
    expect(shards(['x', 'y', 'z'], 2, durations)).toEqual([['x', 'z'], ['y']]);
  });
});

describe('the order of starting', () => {
  it('begins with slow files, and starts a file that waits when the previous one has ended', () => {
    const durations = new Map(Object.entries({ a: 4, b: 5, c: 6, d: 7, waits: 8, sleeps: 9 }));
    // Two workers start d and c at once, b after 6 s and a after 7 s. The third is free after 9 s.
    const order = startOrder(['new', ...durations.keys()], ['waits', 'sleeps'], 3, durations);
    expect(order.filter((file) => file.length === 1)).toEqual(['d', 'c', 'b', 'a']);
    expect(order.indexOf('waits')).toBeGreaterThan(order.indexOf('b'));
    expect([order[0], order.at(-1), order.length]).toEqual(['sleeps', 'new', 7]);
  });

  it('knows only files that exist', () => {
    expect(MOSTLY_WAITING.filter((file) => !files.includes(file))).toEqual([]);
  });
});

describe('the command line', () => {
  it('selects by path in either tier, and passes other options to vitest', () => {
    const words = ['test/exchange/outer/', '-t', 'codecs', '--bail=1', './python/tests/codecs'];
    expect(parseRequest(words).vitestOptions).toEqual(['-t', 'codecs', '--bail=1']);
    const expected = testFiles(files).filter((file) => /^(test\/exchange\/outer|python\/tests\/codecs)\//.test(file));
    expect(selected(...words)).toEqual(expected);
    expect(expected.filter((file) => integration.includes(file) && file.endsWith('.ts'))).not.toEqual([]);
  });

  it('runs the whole fast tier with --prefetch', () => {
    expect(parseRequest(['--prefetch'])).toMatchObject({ prefetches: true, vitestOptions: [] });
    expect(selected('--prefetch')).toEqual(fast);
  });

  it('leaves the journeys out of the quick suite', () => {
    expect([...selected('--quick'), ...JOURNEYS].toSorted()).toEqual(fast.toSorted());
  });

  it.each([
    ['test/outre', /No test file .* "test\/outre"/],
    ['test/real/akash', /npm run test:real/],
    ['--shard 4/3', /--shard cannot be "4\/3"/],
    ['--shard', /INDEX\/COUNT/],
    ['--all', /test:changed/],
    ['--changed HEAD~2', /--since/],
    ['--changed --since no-such-branch', /no revision no-such-branch/],
    ['--record -t name', /whole files/],
    ['--record --prefetch', /installers/],
    ['--prefetch --integration', /without paths/],
    ['--prefetch test/exchange/outer', /without paths/],
    ['--quick --integration', /different suites/],
    ['python/tests/codecs -k int4', /npm run test:python/],
    ['-u no-such-file', /No test file/],
  ])('refuses %s', (line, message) => {
    expect(() => selected(...line.split(' '))).toThrow(message);
  });
});
