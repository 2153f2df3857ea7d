import { describe, expect, it } from 'vitest';
import { forgetUnreferred } from '../../src/run/lifecycle/begin-run.ts';
import { HelioError } from '../../src/util/errors.ts';

describe('a process that goes on with a run', () => {
  it('removes what nothing refers to', async () => {
    const there = new Set(['merged', 'left']);
    const blobs = { list: async () => [...there], delete: async (blob: string) => void there.delete(blob) };
    await forgetUnreferred({ blobs: async () => ['merged'] }, blobs);
    expect([...there]).toEqual(['merged']);
  });

  it('removes nothing of another that took the run while it stood still', async () => {
    const there = new Set(['merged']);
    let isTaken = false;
    const store = {
      blobs: async () => {
        if (isTaken) throw new HelioError('HELIO-3005', 'It was taken over.', 'Let that one go on.');
        return ['merged'];
      },
    };
    const blobs = {
      // The list is asked for again once this process is awake.
      list: async () => {
        isTaken = true;
        return [...there.add('of the other')];
      },
      delete: async (blob: string) => void there.delete(blob),
    };
    await forgetUnreferred(store, blobs).catch(() => {});
    expect([...there]).toEqual(['merged', 'of the other']);
  });
});
