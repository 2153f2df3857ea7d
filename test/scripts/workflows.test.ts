import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { findActionlint } from '../../scripts/install/actionlint.mjs';

const ROOT = path.resolve(import.meta.dirname, '../..');
const workflow = readFileSync(path.join(ROOT, '.github/workflows/ci.yml'), 'utf8');
const actionlint = findActionlint();
const lint = (input: string) => spawnSync(actionlint!, ['-no-color', '-'], { input, encoding: 'utf8' });

it.skipIf(actionlint === undefined)('the CI workflow passes actionlint, and a misspelled one does not', () => {
  expect(lint(workflow)).toMatchObject({ status: 0, stdout: '' });
  expect(lint(workflow.replace('github.ref', 'github.reff')).status).toBe(1);
});

it.skipIf(actionlint === undefined)('the release workflow passes actionlint', () => {
  expect(lint(readFileSync(path.join(ROOT, '.github/workflows/release.yml'), 'utf8'))).toMatchObject({
    status: 0,
    stdout: '',
  });
});

it('the CI workflow runs scripts of package.json', () => {
  const { scripts } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8'));
  const named = [...workflow.matchAll(/"(test[^"]*)"/g)].map(([, name]) => name);
  expect(named).toContain('test:integration');
  expect(Object.keys(scripts)).toEqual(expect.arrayContaining(named));
});

it('the CI workflow and .ci/run run both tiers, and the workflow has every shard', () => {
  const { fast, slow } = parse(workflow).jobs;
  expect(fast.steps.map(({ run }) => run)).toContain('npm test');
  const [, count] = slow.steps.at(-1).run.match(/--shard .*\/(\d+)$/);
  expect(slow.strategy.matrix.shard).toEqual(Array.from({ length: Number(count) }, (_, index) => index + 1));
  expect(readFileSync(path.join(ROOT, '.ci/run'), 'utf8')).toMatch(
    /^npm test -- --prefetch\nnpm run test:integration$/m,
  );
});
