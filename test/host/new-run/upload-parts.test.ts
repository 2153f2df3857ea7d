import { createHash, randomBytes } from 'node:crypto';
import { existsSync, readFileSync, utimesSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { type PartResult, sendInParts } from '../../../src/api/schemas/upload-parts.ts';
import { DataFolders } from '../../../src/host/new-run/data-folders.ts';
import { stagedFile } from '../../../src/host/new-run/partial-uploads.ts';
import { newRuns } from '../api/fixtures.ts';

const hashOf = (content: string | Buffer): string => createHash('sha256').update(content).digest('hex');
const describe = (name: string, content: string | Buffer) => ({
  path: name,
  bytes: content.length,
  sha256: hashOf(content),
});

function open(limits = { fileBytes: 10, totalBytes: 15, files: 3 }) {
  const folder = path.join(newRuns(), 'uploads');
  // A new instance for each part, as after a restart.
  const data = () => new DataFolders([], folder, limits);
  const put = (name: string, content: string, offset: number, end: number) =>
    data().uploadPart({ ...describe(name, content), offset }, Buffer.from(content.slice(offset, end)));
  return { folder, data, put };
}

it('resumes after a restart, ignores misplaced parts, and shows the file only when it is complete', async () => {
  const { folder, data, put } = open();
  expect(await put('set/a.txt', 'abcdefgh', 0, 3)).toEqual({ receivedBytes: 3, isComplete: false });
  expect(await put('set/a.txt', 'abcdefgh', 0, 5)).toEqual({ receivedBytes: 3, isComplete: false });
  expect(await put('set/a.txt', 'abcdefgh', 5, 8)).toEqual({ receivedBytes: 3, isComplete: false });
  expect(await data().list()).toMatchObject({ entries: [], uploads: { usedBytes: 3, incomplete: ['set/a.txt'] } });
  for (let i = 0; i < 2; i++)
    expect(await put('set/a.txt', 'abcdefgh', 3, 8)).toEqual({ receivedBytes: 8, isComplete: true });
  expect(readFileSync(path.join(folder, 'set/a.txt'), 'utf8')).toBe('abcdefgh');
  expect((await data().list()).uploads).toMatchObject({ usedBytes: 8, incomplete: [] });
  await expect(put('set/a.txt', 'ABCDEFGH', 0, 8)).rejects.toThrow('set/a.txt already exists');
  expect(await put('empty', '', 0, 0)).toEqual({ receivedBytes: 0, isComplete: true });
});

it('starts again for a changed file, and stores nothing that has another hash', async () => {
  const { folder, data, put } = open();
  await put('a', 'abcdefgh', 0, 6);
  expect(await put('a', 'ABCDEFGH', 0, 2)).toEqual({ receivedBytes: 2, isComplete: false });
  const changed = data().uploadPart({ ...describe('a', 'ABCDEFGH'), offset: 2 }, Buffer.from('cdefgh'));
  await expect(changed).rejects.toThrow('does not have the announced size and SHA-256 hash');
  expect(existsSync(path.join(folder, 'a'))).toBe(false);
  expect((await data().list()).uploads?.usedBytes).toBe(0);
});

it('refuses a file at its first part, and counts parts until they are deleted or expire', async () => {
  const { folder, data, put } = open();
  const ten = 'x'.repeat(10);
  await expect(put('a', `${ten}x`, 0, 1)).rejects.toThrow('an uploaded file may have 10 B');
  await put('a', ten, 0, 9);
  await expect(put('b', ten, 0, 1)).rejects.toThrow('9 B are used');
  await data().remove('a', () => undefined);
  await put('b', ten, 0, 9);
  const eightDaysAgo = new Date(Date.now() - 8 * 86_400_000);
  utimesSync(stagedFile(folder, 'b', hashOf(ten)), eightDaysAgo, eightDaysAgo);
  expect((await put('c', ten, 0, 10)).isComplete).toBe(true);
});

it('sends a file through a proxy with a small body limit that loses requests and responses', async () => {
  const { folder, data } = open({ fileBytes: 1e7, totalBytes: 1e7, files: 1 });
  const content = randomBytes(2_500_000);
  let requests = 0;
  const send = async (offset: number, part: Uint8Array): Promise<PartResult> => {
    const error = new Error('failed');
    if (part.length > 300_000) return { status: 413, error };
    if (++requests % 5 === 0) return { status: 502, error };
    const progress = await data().uploadPart({ ...describe('a', content), offset }, part);
    return requests % 3 === 0 || (progress.isComplete && part.length % 2 === requests % 2)
      ? { status: 0, error }
      : { progress };
  };
  const read = async (offset: number, length: number) => content.subarray(offset, offset + length);
  const upload = { bytes: content.length, read, wait: async () => {} };
  await sendInParts({ ...upload, send });
  expect(readFileSync(path.join(folder, 'a')).equals(content)).toBe(true);
  for (const status of [400, 413, 502])
    await expect(sendInParts({ ...upload, send: async () => ({ status, error: new Error('no') }) })).rejects.toThrow(
      'no',
    );
});

it('starts a large file again if the host has lost its parts', async () => {
  const bytes = 100e6;
  let [receivedBytes, isLost] = [0, false];
  const send = async (offset: number, part: Uint8Array): Promise<PartResult> => {
    if (offset === receivedBytes) receivedBytes += part.length;
    if (!isLost && receivedBytes > 90e6) [receivedBytes, isLost] = [0, true];
    return { progress: { receivedBytes, isComplete: receivedBytes === bytes } };
  };
  const zeros = new Uint8Array(1e6);
  await sendInParts({ bytes, read: async (_, length) => zeros.subarray(0, length), send });
  expect([receivedBytes, isLost]).toEqual([bytes, true]);
});
