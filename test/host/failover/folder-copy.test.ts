import { appendFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { type Challenge, CheckFiles } from '../../../src/coordinator/run/verification/steps/check-files.ts';
import { writeHosting } from '../../../src/coordinator/run-folder/hosting-file.ts';
import { secretFile, secretsInFolder, separateSecrets } from '../../../src/coordinator/run-folder/run-secrets.ts';
import { FileBlobs } from '../../../src/coordinator/store/file-blobs.ts';
import { FolderCopy, readTakenRunFile, restoreFolder } from '../../../src/host/failover/folder-copy.ts';
import { readSecret } from '../../coordinator/run-folder/secrets.ts';

const scratch = (): string => mkdtempSync(path.join(tmpdir(), 'heliotrope-copy-'));
const LARGE = 5 * 2 ** 20;

/** A run folder and its replica in a fake database and blob store. */
function begun() {
  const folder = path.join(scratch(), 'flower');
  mkdirSync(folder);
  writeFileSync(path.join(folder, 'run.yaml'), 'data: ../../texts/novel.txt\nislands: 1\n');
  writeFileSync(path.join(folder, 'run.key'), 'secret', { mode: 0o600 });
  writeFileSync(path.join(folder, 'metrics.jsonl'), 'a'.repeat(LARGE));
  writeFileSync(path.join(folder, 'run.lock'), 'of this machine');
  separateSecrets(folder);
  const files = new Map<string, string>();
  const blobs = new FileBlobs(path.join(scratch(), 'blobs'));
  let isOurs = true;
  const write = async (file: string, content: string): Promise<boolean> => {
    if (isOurs) files.set(file, content);
    return isOurs;
  };
  const remove = async (file: string): Promise<boolean> => isOurs && files.delete(file);
  const lose = (): void => {
    isOurs = false;
  };
  return { folder, files, blobs, lose, copy: new FolderCopy(folder, { blobs, write, remove }) };
}
const OF = { copy: 'c', host: 'gone' };

describe('the replica of a run folder', () => {
  it('restores on another host with valid paths and private secrets', async () => {
    const { folder, files, blobs, copy } = begun();
    await copy.look(folder, true);
    const there = path.join(scratch(), 'deep/er/flower');
    await restoreFolder(there, OF, files, blobs);
    expect(readFileSync(path.join(there, 'metrics.jsonl'), 'utf8')).toBe('a'.repeat(LARGE));
    expect(readFileSync(path.join(there, 'run.yaml'), 'utf8')).toContain(path.resolve(folder, '../../texts/novel.txt'));
    expect(statSync(secretFile(there, 'run.key')).mode & 0o777).toBe(0o600);
    expect([readSecret(there, 'run.key'), secretsInFolder(there)]).toEqual(['secret', []]);
    expect(existsSync(path.join(there, 'run.lock'))).toBe(false);
  });

  it.each(['adapter/adapter_model', 'earlier-model/model', 'earlier-model/adapter/adapter_model'])(
    'has %s.safetensors',
    async (name) => {
      const { folder, files, blobs, copy } = begun();
      const file = `${name}.safetensors`;
      mkdirSync(path.join(folder, path.dirname(file)), { recursive: true });
      writeFileSync(path.join(folder, file), 'weights');
      await copy.look(folder, true);
      const there = path.join(scratch(), 'flower');
      await restoreFolder(there, OF, files, blobs);
      expect(readFileSync(path.join(there, file), 'utf8')).toBe('weights');
    },
  );

  it('has the pending checks with their complete answers, and drops those that are settled', async () => {
    const { folder, files, blobs, copy } = begun();
    const checks = new CheckFiles(folder);
    const [answered, arriving] = ['ab-1', 'ab-2'].map((id) => ({ id, key: 'key', commitment: {} }) as Challenge);
    const answer = Buffer.alloc(2 ** 16, 7);
    for (const challenge of [answered!, arriving!]) checks.write(challenge);
    await checks.writePart(answered!, 0, answer, answer.length);
    await checks.writePart(arriving!, 0, answer.subarray(0, 100));
    writeFileSync(path.join(folder, 'checks/base.safetensors'), 'is made again');
    await copy.look(folder, false);
    const there = path.join(scratch(), 'flower');
    const restored = await restoreFolder(there, OF, files, blobs);
    const taken = new CheckFiles(there);
    expect([taken.isReplica, taken.read(arriving!), taken.has(arriving!, 'answer')]).toEqual([true, arriving, false]);
    expect(answer.equals(await taken.readAnswer(answered!))).toBe(true);

    taken.remove(answered!);
    const target = { blobs, write: async () => true, remove: async (file: string) => files.delete(file) };
    await new FolderCopy(there, target, restored).look(there, false);
    expect([...files.keys()].filter((file) => file.startsWith('checks/'))).toEqual(['checks/ab-2-6b6579.json']);
    expect(await blobs.list()).toEqual([]);
  });

  it('copies only the tail of a grown log, and deletes the previous tail', async () => {
    const { folder, files, blobs, copy } = begun();
    await copy.look(folder, true);
    const before = await blobs.list();
    appendFileSync(path.join(folder, 'metrics.jsonl'), 'b');
    await copy.look(folder, false);
    expect(await blobs.list()).toEqual(before);
    await copy.look(folder, true);
    const after = await blobs.list();
    expect([before.length, after.length, after.filter((blob) => before.includes(blob)).length]).toEqual([2, 2, 1]);
    const there = path.join(scratch(), 'flower');
    await restoreFolder(there, OF, files, blobs);
    expect(readFileSync(path.join(there, 'metrics.jsonl'), 'utf8').slice(-2)).toBe('ab');
  });

  it('is not changed after another host has taken over the run', async () => {
    const { folder, files, blobs, lose, copy } = begun();
    await copy.look(folder, true);
    const [before, kept] = [new Map(files), await blobs.list()];
    lose();
    appendFileSync(path.join(folder, 'metrics.jsonl'), 'b');
    await copy.look(folder, true);
    expect(files).toEqual(before);
    expect(await blobs.list()).toEqual(expect.arrayContaining([...kept]));
  });

  it('overwrites neither another run with that name nor a newer folder', async () => {
    const { folder, files, blobs, copy } = begun();
    await copy.look(folder, true);
    const other = path.join(scratch(), 'flower');
    mkdirSync(other);
    writeFileSync(path.join(other, 'run.yaml'), 'data: mine.txt\n');
    await restoreFolder(other, OF, files, blobs);
    expect(readFileSync(path.join(`${other}-1`, 'run.yaml'), 'utf8')).toContain('mine.txt');

    writeHosting(folder, { stage: 'live', ...OF });
    appendFileSync(path.join(folder, 'metrics.jsonl'), 'newer');
    await restoreFolder(folder, OF, files, blobs);
    expect(readFileSync(path.join(folder, 'metrics.jsonl'), 'utf8').slice(-5)).toBe('newer');
  });

  it('is recognized as from a newer version by its run file', async () => {
    const { folder } = begun();
    await readTakenRunFile(folder);
    appendFileSync(path.join(folder, 'run.yaml'), 'inner: { ofNextYear: 1 }\n');
    await expect(readTakenRunFile(folder)).rejects.toThrow(
      /Another version of Heliotrope started this run: .*unknown key inner.ofNextYear/,
    );
  });

  it('is rejected if its host exited before it was complete', async () => {
    await expect(
      restoreFolder(path.join(scratch(), 'flower'), OF, new Map(), new FileBlobs(scratch())),
    ).rejects.toThrow(/an incomplete copy of flower/);
  });
});
