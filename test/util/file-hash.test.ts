import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { hashInThreads } from '../../src/util/file-hash.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-file-hash-'));
const file = path.join(folder, 'letters');
writeFileSync(file, `xbc${'a'.repeat(1_000_000)}`);
afterAll(() => rmSync(folder, { recursive: true }));

it('gives the test vectors of FIPS 180-2 in order, from bytes and parts of files', async () => {
  const lists = [[{ file, begin: 3, length: 1_000_000 }], [Buffer.from('a'), { file, begin: 1, length: 2 }]];
  expect(await hashInThreads(lists, 1)).toEqual([
    'cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0',
    'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad',
  ]);
});

it('names a file that has become shorter', async () => {
  const failure = hashInThreads([[{ file, begin: 4, length: 1_000_000 }]], 1);
  await expect(failure).rejects.toThrow(/letters.*truncated/);
});
