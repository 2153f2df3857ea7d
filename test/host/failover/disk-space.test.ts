import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { expect, it } from 'vitest';
import { DiskSpaceMonitor } from '../../../src/host/failover/disk-space.ts';

it.skipIf(!existsSync('/proc/self'))(
  'reports only a disk without free space as full, not a healthy or missing one',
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
