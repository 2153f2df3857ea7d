import { createHash, randomBytes } from 'node:crypto';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { checkModel, refuseDamagedWeights, weightChecksums } from '../../../src/coordinator/run-folder/model-checks.ts';
import { lockRun } from '../../../src/coordinator/run-folder/run-lock.ts';
import { writeWithChecksums } from '../../../src/coordinator/run-folder/written-checksums.ts';
import { writingPieces } from '../../../src/util/files.ts';
import { newRuns } from '../../host/api/fixtures.ts';

/** SHA-256 of "abc", from FIPS 180-2, appendix B.1. */
const ABC = 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad';
const FILES = [
  'model-00001-of-00002.safetensors',
  'model-00002-of-00002.safetensors',
  'adapter/adapter_model.safetensors',
];
const weightsSha256 = Object.fromEntries(FILES.map((name) => [name, ABC]));

function endedRun(summary: object = { weightsSha256 }) {
  const folder = path.join(newRuns(), 'sun');
  mkdirSync(path.join(folder, 'adapter'), { recursive: true });
  const write = (name: string, text: string) => writeFileSync(path.join(folder, name), text);
  for (const name of [...FILES, 'run.yaml', 'mine.safetensors']) write(name, 'abc');
  write('summary.json', JSON.stringify({ status: 'finished', validationLoss: {}, ...summary }));
  return { folder, write };
}

it.each(FILES)('refuses the model if %s changes and keeps its size', async (name) => {
  const { folder, write } = endedRun();
  expect([await weightChecksums(folder), await checkModel(folder)]).toEqual([weightsSha256, []]);
  write(name, 'abd');
  await expect(checkModel(folder)).rejects.toThrow(`${name} does not match`);
});

it('hashes large files while they are written, and the others afterwards', async () => {
  const { folder } = endedRun();
  const piece = randomBytes(2 ** 20 + 1);
  const shards = [35, 17].map((count) => Array.from({ length: count }, (_, i) => piece.subarray(i)));
  function* writing() {
    for (const [i, pieces] of shards.entries()) yield* writingPieces(path.join(folder, FILES[i]!), pieces);
    yield* writingPieces(path.join(folder, FILES[2]!), [Buffer.from('abc')]);
  }
  const known = await writeWithChecksums(writing());
  const expected = shards.map((pieces) => createHash('sha256').update(Buffer.concat(pieces)).digest('hex'));
  expect([...known.values()]).toEqual(expected);
  expect(Object.values(await weightChecksums(folder, known))).toEqual([...expected, ABC]);
});

it("accepts a release's summary, which has no checksums", async () => {
  expect(await checkModel(endedRun({}).folder)).toEqual([]);
});

it('accepts the new weights of a run that is still writing its outputs', async () => {
  const { folder, write } = endedRun();
  onTestFinished(lockRun(folder));
  write(FILES[0]!, 'abd');
  expect(await checkModel(folder)).toEqual([]);
});

it('warns of a failed run, and of a damaged summary', async () => {
  const { folder, write } = endedRun({ status: 'failed' });
  expect(await checkModel(folder)).toEqual([expect.stringContaining('a run that failed')]);
  write('summary.json', '');
  expect(await checkModel(folder)).toEqual([expect.stringContaining('weights cannot be checked')]);
});

it('refuses an interrupted run only if its model has no trained step', async () => {
  const warningsAt = (steps: number) => checkModel(endedRun({ status: 'interrupted', steps }).folder);
  await expect(warningsAt(0)).rejects.toThrow('has no trained model');
  expect(await warningsAt(1)).toEqual([]);
});

it('warns of a missing summary in a run, but not in a shared result', async () => {
  const { folder, write } = endedRun();
  rmSync(path.join(folder, 'summary.json'));
  expect(await checkModel(folder)).toEqual([]);
  write('run.id', '0123456789abcdef');
  expect(await checkModel(folder)).toEqual([expect.stringContaining('has no summary.json')]);
});

it('the error for an empty weight file says how to write it again', () => {
  const { folder, write } = endedRun();
  write('run.id', '0123456789abcdef');
  write(FILES[0]!, '');
  expect(() => refuseDamagedWeights(folder)).toThrow(
    expect.objectContaining({
      code: 'HELIO-3001',
      what: expect.stringContaining(FILES[0]!),
      remedy: expect.stringContaining(`summary.json, and run \`heliotrope train --resume ${folder}\``),
    }),
  );
});

it('says that a resume trains further, and names a run outside runs/ by its path', async () => {
  const { folder, write } = endedRun({ weightsSha256, status: 'interrupted' });
  write(FILES[0]!, 'abd');
  await expect(checkModel(folder)).rejects.toThrow(`remaining steps with \`heliotrope train --resume ${folder}\``);
});
