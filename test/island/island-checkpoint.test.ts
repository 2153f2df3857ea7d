import { globSync, mkdtempSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { received } from '../../src/island/core/fragment-clock.ts';
import { checkpointFolder } from '../../src/island/node/trainer/platform.ts';
import {
  type IslandCheckpoint,
  openIntactCheckpoint,
  openIslandCheckpoint,
  saveIslandCheckpoint,
} from '../../src/island/trainer/checkpoint.ts';
import { unpack } from '../compat/release-data.ts';
import { fixturesOf, RELEASES } from '../compat/releases.ts';
import { decodeSafetensors, encodeSafetensors } from '../shared/safetensors-in-memory.ts';

const folder = (): string => mkdtempSync(path.join(tmpdir(), 'heliotrope-island-'));
const numbers = fc
  .array(fc.float({ noNaN: true }), { minLength: 1, maxLength: 9 })
  .map((list) => Float32Array.from(list));
const arrays = fc
  .array(numbers, { minLength: 1, maxLength: 4 })
  .map((all) => new Map(all.map((data, i) => [`layer.${i}`, data])));

const checkpoint = fc
  .record(
    {
      ...{ parameters: arrays, moments: arrays, residuals: fc.array(numbers, { maxLength: 3 }) },
      variates: fc.record({ mean: numbers, own: fc.option(numbers) }),
      personal: fc.array(fc.string(), { minLength: 1 }),
    },
    { requiredKeys: ['parameters', 'moments', 'residuals'] },
  )
  .map(
    ({ parameters, moments, residuals, ...only }): IslandCheckpoint => ({
      run: 'a-run',
      checkpoint: '000001',
      trainer: { step: 12, age: 11, lossScale: 2, goodSteps: 3, parameters, moments },
      clocks: [{ ...received(3, 4, 10), isResumed: true }],
      exchange: { residuals, memories: [] },
      ...only,
    }),
  );

const read = async (place: string, run = 'a-run'): Promise<IslandCheckpoint> => {
  const opened = (await openIslandCheckpoint(checkpointFolder(place), run, null))!;
  const { parameters, moments } = opened.trainer;
  const trainer = { ...opened.trainer, parameters: new Map(parameters), moments: new Map(moments) };
  opened.close();
  const { close: _, ...rest } = opened;
  return { ...rest, trainer };
};

describe('an island’s checkpoint', () => {
  it('round-trips tensor by tensor, as one valid safetensors file', async () => {
    await fc.assert(
      fc.property(checkpoint, async (saved) => {
        const place = folder();
        await saveIslandCheckpoint(checkpointFolder(place), saved);
        expect(await read(place)).toEqual(saved);
        const [name] = readdirSync(place);
        const file = readFileSync(path.join(place, name!));
        const { tensors, metadata } = decodeSafetensors(file, name!);
        expect(Buffer.from(encodeSafetensors(tensors, metadata))).toEqual(file);
        rmSync(place, { recursive: true });
      }),
      { numRuns: 30 },
    );
  });

  it('is rejected with a remedy if truncated', async () => {
    const [saved] = await fc.sample(checkpoint, 1);
    const place = folder();
    await saveIslandCheckpoint(checkpointFolder(place), saved!);
    const file = path.join(place, readdirSync(place)[0]!);
    truncateSync(file, readFileSync(file).length - 1);
    await expect(read(place)).rejects.toThrow(
      expect.objectContaining({ code: 'HELIO-3001', remedy: expect.stringMatching(/delete it/) }),
    );
    writeFileSync(file, 'x');
    await expect(read(place)).rejects.toThrow(/not a valid safetensors file/);
  });

  async function withMetadata(change: Readonly<Record<string, string | undefined>>): Promise<string> {
    const place = folder();
    await saveIslandCheckpoint(checkpointFolder(place), (await fc.sample(checkpoint, 1))[0]!);
    const file = path.join(place, readdirSync(place)[0]!);
    const { tensors, metadata } = decodeSafetensors(readFileSync(file), file);
    writeFileSync(file, encodeSafetensors(tensors, JSON.parse(JSON.stringify({ ...metadata, ...change }))));
    return place;
  }

  it.each([
    ...[{ step: undefined }, { step: '1x' }, { age: '' }, { age: '-1' }, { lossScale: '0' }, { goodSteps: 'NaN' }],
    ...[{ clocks: undefined }, { clocks: '{}' }, { clocks: '[{"version":3}]' }, { personal: '"head"' }],
  ])('is rejected with the metadata %o', async (change) => {
    await expect(read(await withMetadata(change))).rejects.toMatchObject({
      code: 'HELIO-3001',
      what: `checkpoint-000001.safetensors is damaged: ${Object.keys(change)[0]} is missing or invalid.`,
    });
  });

  it('opens with the keys of a later version', async () => {
    const clocks = [{ ...received(3, 4, 10), later: 1 }];
    expect((await read(await withMetadata({ later: '?', clocks: JSON.stringify(clocks) }))).clocks).toEqual(clocks);
  });

  it.each(RELEASES)('opens if version $version wrote it', async ({ commit }) => {
    let checkpoints = 0;
    for (const archive of globSync('*.tar.gz', { cwd: fixturesOf(commit) })) {
      const { at } = unpack(commit, archive);
      for (const file of globSync('**/checkpoint-*.safetensors', { cwd: at('.') })) {
        const { metadata } = decodeSafetensors(readFileSync(at(file)), file);
        const store = checkpointFolder(path.dirname(at(file)));
        const opened = (await openIslandCheckpoint(store, metadata.run!, metadata.checkpoint!))!;
        opened.close();
        expect([opened.trainer.step, opened.clocks]).toEqual([Number(metadata.step), JSON.parse(metadata.clocks!)]);
        checkpoints++;
      }
    }
    expect(checkpoints).toBeGreaterThan(0);
  });

  it('is rejected if it belongs to another run', async () => {
    const [saved] = await fc.sample(checkpoint, 1);
    const place = folder();
    await saveIslandCheckpoint(checkpointFolder(place), saved!);
    await expect(read(place, 'another')).rejects.toThrow(/belongs to run a-run, not to another/);
  });
});

describe('a damaged checkpoint', () => {
  const truncate = (file: string): void => truncateSync(file, readFileSync(file).length - 1);
  const breakClocks = (file: string): void =>
    writeFileSync(file, readFileSync(file, 'latin1').replace('"clocks":"[', '"clocks":"?'), 'latin1');

  async function threeCheckpoints(damage: (file: string) => void, damaged: readonly string[]) {
    const [place, said] = [folder(), [] as string[]];
    const [saved] = await fc.sample(checkpoint, 1);
    for (const id of ['1', '2', '3'])
      await saveIslandCheckpoint(checkpointFolder(place), { ...saved!, checkpoint: id });
    for (const id of damaged) damage(path.join(place, `checkpoint-${id}.safetensors`));
    const open = async (name: string | null, isRequired = false, run = 'a-run'): Promise<string | undefined> => {
      const options = { globals: [], isRequired, say: (sentence: string) => void said.push(sentence) };
      const opened = await openIntactCheckpoint(checkpointFolder(place), run, name, options);
      opened?.close();
      return opened?.checkpoint;
    };
    return { open, said };
  }

  it.each([truncate, breakClocks])('gives way to the newest intact one, with a notice (%#)', async (damage) => {
    const { open, said } = await threeCheckpoints(damage, ['3']);
    expect([await open('1'), said.length]).toEqual(['1', 0]);
    expect([await open(null), await open('3'), await open('9')]).toEqual(['2', '2', '2']);
    expect(said[0]).toMatch(/checkpoint-3\.safetensors.* Continuing from checkpoint 2\.$/);
    await expect(open(null, false, 'another')).rejects.toThrow(/belongs to run a-run/);
  });

  it('gives way to the run’s model if none is intact, unless that would lose personalized parameters', async () => {
    const { open, said } = await threeCheckpoints(truncate, ['1', '2', '3']);
    expect(await open(null)).toBeUndefined();
    expect(said.at(-1)).toMatch(/fresh optimizer state/);
    await expect(open(null, true)).rejects.toThrow(/checkpoint-3/);
  });
});
