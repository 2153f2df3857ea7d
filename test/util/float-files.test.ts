import { readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { FloatFile, reviveFloatFiles, spillBytes } from '../../src/util/float-files.ts';
import { loadFloats, PIECE_ELEMENTS, updatePieces } from '../../src/util/floats.ts';
import { testDisk } from './on-disk.ts';

it('an array on disk begins as zeros, and has no name that a crash could leave behind', () => {
  const { create, place } = testDisk();
  const array = create(4);
  array.set(Float32Array.of(1.5), 2);
  expect([...loadFloats(array)]).toEqual([0, 0, 1.5, 0]);
  expect([...array.bytes.subarray(8, 100)]).toEqual([0, 0, 0xc0, 0x3f, 0, 0, 0, 0]);
  expect(readdirSync(place.folder)).toEqual([]);
  expect(() => array.set(new Float32Array(2), 3)).toThrow(RangeError);
});

it('changes every element once, across pieces', () => {
  const array = testDisk().create(2 * PIECE_ELEMENTS + 3);
  updatePieces(array, (piece, offset) => {
    for (let i = 0; i < piece.length; i++) piece[i] = piece[i]! + offset + i;
  });
  expect(loadFloats(array).every((value, i) => value === i)).toBe(true);
});

it('lives until its last holder in any thread releases it, and never reads its successor', () => {
  const { store, files } = testDisk();
  const array = store(Float32Array.of(1));
  const message = { id: 1, args: [{ residuals: [array] }] };
  const clone = (reviveFloatFiles(structuredClone(message)) as typeof message).args[0]!.residuals[0]!;
  clone.retain();
  array.release();
  expect([...loadFloats(clone)]).toEqual([1]);
  clone.release();
  expect(files.count).toBe(0);
  const successor = store(Float32Array.of(2));
  expect(() => loadFloats(array)).toThrow('after its release');
  array.release();
  expect([...loadFloats(successor)]).toEqual([2]);
  files.close();
  expect(files.count).toBe(0);
});

it('names the folder that it cannot use', () => {
  const { place } = testDisk();
  const folder = path.join(place.folder, 'a-file');
  writeFileSync(folder, '');
  expect(() => FloatFile.create({ ...place, folder }, 1)).toThrow(`exchange state in ${folder}`);
});

it('reads the size threshold from the environment', () => {
  expect(spillBytes({})).toBe(16 * 2 ** 20);
  expect(spillBytes({ HELIOTROPE_SPILL_MB: '0.5' })).toBe(2 ** 19);
  expect(spillBytes({}, true)).toBe(2 ** 31);
  expect(spillBytes({ HELIOTROPE_SPILL_MB: '0.5' }, true)).toBe(2 ** 19);
  for (const bad of ['never', '-1']) expect(() => spillBytes({ HELIOTROPE_SPILL_MB: bad })).toThrow(`is "${bad}"`);
});
