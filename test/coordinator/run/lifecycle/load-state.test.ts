import { describe, expect, it } from 'vitest';
import { deleteUnreferencedBlobs } from '../../../../src/coordinator/run/lifecycle/load-state.ts';
import { HelioError } from '../../../../src/util/errors.ts';

describe('blob cleanup on resume', () => {
  it('deletes unreferenced blobs', async () => {
    const there = new Set(['merged', 'left']);
    const blobs = { list: async () => [...there], delete: async (blob: string) => void there.delete(blob) };
    await deleteUnreferencedBlobs({ blobs: async () => ['merged'] }, blobs);
    expect([...there]).toEqual(['merged']);
  });

  it('deletes nothing after another host took over the run while this process was suspended', async () => {
    const there = new Set(['merged']);
    let isTaken = false;
    const store = {
      blobs: async () => {
        if (isTaken) throw new HelioError('HELIO-3005', 'It was taken over.', 'Let that one go on.');
        return ['merged'];
      },
    };
    const blobs = {
      // The takeover happens during the listing.
      list: async () => {
        isTaken = true;
        return [...there.add('of the other')];
      },
      delete: async (blob: string) => void there.delete(blob),
    };
    await deleteUnreferencedBlobs(store, blobs).catch(() => {});
    expect([...there]).toEqual(['merged', 'of the other']);
  });
});
