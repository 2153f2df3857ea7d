import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { expect, it } from 'vitest';
import { DiskSpaceMonitor } from '../../../src/host/failover/disk-space.ts';

it.skipIf(!existsSync('/proc/self'))(
  'a disk without room is full, one with room is not, and a missing one says nothing',
  async () => {
    const looked = async (folder: string): Promise<boolean> => {
      const room = new DiskSpaceMonitor(folder);
      await room.look();
      return room.isFull;
    };
    // /proc reports no free space.
    expect(await Promise.all(['/proc', tmpdir(), '/nowhere'].map(looked))).toEqual([true, false, false]);
  },
);
