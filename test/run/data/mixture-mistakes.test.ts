import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/config/run-file.ts';
import { prepareMixture } from '../../../src/run/data/prepare-mixture.ts';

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
