import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { prepareMixture } from '../../../src/data/preparation/prepare-mixture.ts';
import { writeTinyBase } from '../../host/new-run/fixtures.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-mixture-'));
afterAll(() => rmSync(home, { recursive: true }));
mkdirSync(path.join(home, 'all'));
for (const name of ['all/a', 'all/b', 'c', 'd'])
  writeFileSync(path.join(home, `${name}.txt`), Array.from({ length: 600 }, (_, i) => `${name} ${i}\n`).join(''));

const jobOf = (data: object) =>
  resolveRunFile(JSON.stringify({ data, sequenceLength: 32, tokenizer: { vocabularySize: 257 } }), 'run.yaml', home);

it.each([
  [{ paths: 'all/b.txt' }, [/web takes validation data from b\.txt.* best trains/, /best takes .* web trains/]],
  [{ paths: 'c.txt', validation: 'all/a.txt' }, [/best takes validation data from a\.txt.* web trains/]],
  [{ paths: 'c.txt', validation: 'd.txt' }, []],
  [{ paths: 'c.txt' }, []],
])('says if one source trains on the validation data of another: %j', async (best, expected) => {
  const job = jobOf({
    sources: [
      { name: 'web', paths: 'all' },
      { name: 'best', ...best },
    ],
  });
  const { notices } = await prepareMixture(job, home, undefined, true);
  expect(notices.filter((notice) => notice.includes('trains on'))).toEqual(
    expected.map((each) => expect.stringMatching(each)),
  );
});

it('says that phases need sources', () => {
  expect(() => jobOf({ paths: ['c.txt'], phases: [{ startTokens: 5, weights: { c: 1 } }] })).toThrow(
    /list the data under data\.sources/,
  );
});

it('says how to write a weight that is given in percent, and still reads a quoted number', () => {
  const withWeight = (weight: string) => jobOf({ sources: [{ name: 'c', paths: 'c.txt', weight }] });
  expect(() => withWeight('70%')).toThrow(/weight is "70%": .*write 70 and 30/);
  expect(withWeight('70').data).toMatchObject({ sources: [{ weight: 70 }] });
});

it('says that a source with validation data holds out no fraction', async () => {
  const job = jobOf({ sources: [{ name: 'c', paths: 'c.txt', validation: 'd.txt', validationFraction: 0.2 }] });
  const { notices } = await prepareMixture(job, home, undefined, true);
  expect(notices.join()).toMatch(/Source c: validationFraction has no effect/);
});

it('gives running text the same windows beside short records as alone', async () => {
  writeTinyBase(path.join(home, 'base'));
  writeFileSync(
    path.join(home, 'short.jsonl'),
    Array.from({ length: 40 }, (_, i) => `{"prompt":"${i}","completion":"a"}\n`).join(''),
  );
  const contextOf = async (...files: string[]): Promise<number> => {
    const sources = files.map((paths) => ({ name: paths, paths }));
    const job = resolveRunFile(JSON.stringify({ model: 'base', data: { sources } }), 'run.yaml', home);
    return (await prepareRun(job, home)).job.context;
  };
  const ofText = await contextOf('c.txt');
  expect(await contextOf('short.jsonl')).toBeLessThan(ofText);
  expect(await contextOf('short.jsonl', 'c.txt')).toBe(ofText);
});
