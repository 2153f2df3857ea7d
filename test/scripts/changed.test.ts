import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { affectedTests, BUDGET_SECONDS, withinBudget } from '../../scripts/test/changed.ts';
import { References, ROOT, repositoryFiles } from '../../scripts/test/references.ts';

describe('the tests that a change can affect', () => {
  const sources = {
    'package-lock.json': '',
    'guide/page.md': '',
    'src/a/sum.ts': '',
    'src/a/shape.ts': '',
    'src/a/merge-thread.ts': "import { sum } from './sum.ts';\nimport type { Shape } from './shape.ts';",
    'src/a/host.ts': "new Thread(new URL('./merge-thread', import.meta.url)); import('./deleted.ts');",
    'test/fixtures/images/cat.png': '',
    'test/b/host.test.ts': "import { host } from '../../src/a/host.ts';",
    'test/a/sum.test.ts': "import { sum } from '../../src/a/sum.ts';",
    // biome-ignore lint/suspicious/noTemplateCurlyInString: this is source text
    'test/c/files.test.ts': "read(join(ROOT, 'guide/page.md')); read(`../fixtures/images/${name}`);",
    'python/src/heliotrope/codecs/int4.py': '',
    'python/src/heliotrope/island.py': 'from heliotrope.codecs import (\n    int4,\n)',
    'python/tests/test_island.py': 'from heliotrope.island import Island',
    'python/tests/test_other.py': '"""Not like `from heliotrope.island import Island`."""',
  };
  const files = Object.keys(sources);
  const references = new References(files, (file) => sources[file]);

  it.each([
    ['a module, the nearest first', 'src/a/sum.ts', ['test/a/sum.test.ts', 'test/b/host.test.ts']],
    ['a worker thread', 'src/a/merge-thread.ts', ['test/b/host.test.ts']],
    ['a deleted module', 'src/a/deleted.ts', ['test/b/host.test.ts']],
    ['types alone', 'src/a/shape.ts', []],
    ['a test', 'test/b/host.test.ts', ['test/b/host.test.ts']],
    ['a page', 'guide/page.md', ['test/c/files.test.ts']],
    ['a fixture in a named folder', 'test/fixtures/images/cat.png', ['test/c/files.test.ts']],
    ['a Python module', 'python/src/heliotrope/codecs/int4.py', ['python/tests/test_island.py']],
    ['the dependencies', 'package-lock.json', ['test/b/host.test.ts', 'test/a/sum.test.ts', 'test/c/files.test.ts']],
  ])('of %s', (_, changed, expected) => {
    expect(affectedTests([changed], files, references.including([changed]))).toEqual(expected);
  });

  it('fill the budget in their order, and always include a changed test', () => {
    const share = (part) => part * BUDGET_SECONDS;
    const durations = new Map(Object.entries({ a: share(0.6), b: share(0.5), c: share(0.3), d: share(2) }));
    expect(withinBudget(['a', 'b', 'c', 'd'], [], durations)).toEqual(['a', 'c']);
    expect(withinBudget(['a', 'b', 'c', 'd'], ['d'], durations)).toEqual(['a', 'c', 'd']);
  });
});

describe('in this repository', () => {
  const files = repositoryFiles();
  const references = new References(files);

  it.each([
    ['src/coordinator/run/lifecycle/conclude.ts', 'test/e2e/train.test.ts', 'test/exchange/outer/codecs.test.ts'],
    [
      'src/exchange/protocol/vectors/codecs.json',
      'python/tests/codecs/test_codecs.py',
      'test/exchange/outer/codecs.test.ts',
    ],
    ['python/src/heliotrope/codecs/top_k.py', 'test/pytorch/island.test.ts', 'test/e2e/train.test.ts'],
    ['web/src/App.svelte', 'test/web/dashboard.test.ts', 'test/e2e/train.test.ts'],
  ])('%s affects %s, and not %s', (changed, affected, unaffected) => {
    const tests = affectedTests([changed], files, references);
    expect(tests).toContain(affected);
    expect(tests).not.toContain(unaffected);
  });
});

it('the diff has the branch’s commits, edits, new files and both names of a moved file', () => {
  const cwd = mkdtempSync(path.join(tmpdir(), 'heliotrope-diff-'));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  cpSync(path.join(ROOT, 'scripts/test'), path.join(cwd, 'scripts/test'), { recursive: true });
  const git = (...args) =>
    execFileSync(
      'git',
      ['-c', 'user.name=a', '-c', 'user.email=a@example.com', '-c', 'commit.gpgsign=false', ...args],
      {
        cwd,
        stdio: 'pipe',
      },
    );
  const commit = (file) => {
    writeFileSync(path.join(cwd, file), file);
    git('add', '.');
    git('commit', '-m', file);
  };
  const diff = (since) => {
    const script = `console.log(JSON.stringify((await import('./scripts/test/changed.ts')).readDiff(${since})))`;
    const { base, files } = JSON.parse(execFileSync(process.execPath, ['-e', script], { cwd, stdio: 'pipe' }));
    return [base, ...files.toSorted()];
  };
  git('init', '--initial-branch=main');
  for (const file of ['old', 'last']) commit(file);
  expect(diff()).toEqual(['HEAD~', 'last']);

  git('branch', 'topic');
  commit('later on main');
  git('switch', 'topic');
  commit('größe');
  renameSync(path.join(cwd, 'old'), path.join(cwd, 'moved'));
  expect(diff()).toEqual(['main', 'größe', 'moved', 'old']);
  expect(diff("'HEAD'")).toEqual(['HEAD', 'moved', 'old']);
});
