import { existsSync, mkdirSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { readModel } from '../../../../src/coordinator/run/checkpoints/run-checkpoint.ts';
import { savePreparation, saveTrained } from '../../../../src/coordinator/run/checkpoints/save-model.ts';
import { MAX_SNAPSHOTS, Snapshots } from '../../../../src/coordinator/run/checkpoints/snapshots.ts';
import { prepareExternal } from '../../../../src/coordinator/run/prepare/external/prepare-external.ts';
import { initialParameters, withTrained } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { loadWeights } from '../../../../src/ml/models/hugging-face.ts';
import { preparedIn, storeCheckpoint, TAIL, THETA } from './stored-checkpoint.ts';

const WAIT = { timeout: 120_000, interval: 5 };
const facts = { runStep: 40, validationLoss: 3.25 };
const snapshotsIn = (folder: string) => readdirSync(folder).filter((name) => name.startsWith('.checkpoint-'));

it('another process writes the weights of one merge, although the run deletes the checkpoint meanwhile', async () => {
  const { folder, prepared, blobs } = await preparedIn({ outer: { fragments: 2 } });
  const named = await storeCheckpoint(prepared, blobs, 3);
  const snapshots = new Snapshots({ folder, prepared, blobs, maxInlineParameters: 0 });
  const holding = snapshots.hold('000001', async () => ({ blobs: named, facts }));
  const weights = new Set(Object.entries(named).flatMap(([part, hash]) => (/^(para|tail)/.test(part) ? [hash] : [])));
  let isWritten = false;
  void holding.finally(() => (isWritten = true));
  const linked = () => readdirSync(path.join(folder, snapshotsIn(folder)[0]!, 'blobs')).length;
  await expect.poll(() => isWritten || linked() === weights.size, WAIT).toBe(true);
  for (const hash of await blobs.list()) await blobs.delete(hash);

  const held = await holding;
  const { parameters } = loadWeights(held.folder);
  for (const [fragment, { tensors }] of prepared.fragments.entries()) {
    const values = tensors.flatMap(({ name }) => [...parameters.get(name)!]);
    expect(values).toEqual(values.map((_, i) => THETA(3, fragment, i) + TAIL(i)));
  }
  expect(readFileSync(path.join(held.folder, 'README.md'), 'utf8')).toMatch(
    /checkpoint\*\* at step 160 of 1,600.*3\.2500/s,
  );
  expect(readdirSync(held.folder).filter((name) => /blobs|\.tmp$/.test(name))).toEqual([]);

  // An interrupted download finds the same snapshot, and one in progress outlasts the session.
  held.release();
  const again = await snapshots.hold('000001', () => Promise.reject(new Error('written twice')));
  await snapshots.close();
  await new Snapshots({ folder, prepared, blobs }).close();
  expect([again.folder, existsSync(again.folder)]).toEqual([held.folder, true]);
  again.release();
  await expect.poll(() => snapshotsIn(folder), WAIT).toEqual([]);
});

it.each(['LoRA', 'an external model'])('with %s, a snapshot has the bytes of a finished run', async (kind) => {
  const { root, folder, prepared: first, blobs } = await preparedIn();
  const [base, ended] = [path.join(root, 'base'), path.join(root, 'ended')];
  for (const each of [base, ended]) mkdirSync(each);
  savePreparation(base, first);
  saveTrained(base, first, initialParameters(first));
  const jobOf = (keys: object) => resolveRunFile(JSON.stringify(keys), 'tiny.yaml', root);
  const prepared =
    kind === 'LoRA'
      ? await prepareRun(jobOf({ model: { base: './base', lora: { rank: 2 } }, data: 'text.txt', context: 16 }), root)
      : prepareExternal(jobOf({ model: { architecture: 'external', weights: './base' } }), root, {
          place: base,
          origin: 'state',
        });
  const named = await storeCheckpoint(prepared, blobs, 1);
  saveTrained(ended, prepared, withTrained(prepared, await readModel(blobs, named, prepared.fragments)));
  const snapshots = new Snapshots({ folder, prepared, blobs, maxInlineParameters: 0 });
  onTestFinished(() => snapshots.close());
  const held = await snapshots.hold('000001', async () => ({ blobs: named, facts }));
  for (const name of ['model.safetensors', 'config.json'])
    expect(readFileSync(path.join(held.folder, name)).equals(readFileSync(path.join(ended, name)))).toBe(true);
  held.release();
});

it('readers share a snapshot, their number on disk is bounded, and a failure or a crash leaves none', async () => {
  const { folder, prepared, blobs } = await preparedIn();
  const named = await storeCheckpoint(prepared, blobs, 1);
  mkdirSync(path.join(folder, '.checkpoint-000000-killed'));
  const snapshots = new Snapshots({ folder, prepared, blobs });
  const hold = (id: string, hashes = named) => snapshots.hold(id, async () => ({ blobs: hashes, facts }));
  await expect(hold('1', { parameters: '0'.repeat(64) })).rejects.toMatchObject({ code: 'HELIO-3001' });
  expect(snapshotsIn(folder)).toEqual([]);

  const held = await Promise.all(Array.from({ length: 5 * MAX_SNAPSHOTS }, (_, i) => hold(`${i % MAX_SNAPSHOTS}`)));
  expect(snapshotsIn(folder)).toHaveLength(MAX_SNAPSHOTS);
  await expect(hold('more')).rejects.toMatchObject({ code: 'HELIO-3006' });
  // A second release by one reader must not count for another.
  for (const each of [...held.slice(1), ...held.slice(1)]) each.release();
  await snapshots.close();
  expect(snapshotsIn(folder)).toEqual([path.basename(held[0]!.folder)]);
  held[0]!.release();
  await snapshots.close();
});
