import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { expect, it, onTestFinished, vi } from 'vitest';
import { DiskSpaceMonitor } from '../../../src/host/failover/disk-space.ts';

async function isFull(folder: string): Promise<boolean> {
  const monitor = new DiskSpaceMonitor(folder);
  await monitor.look();
  return monitor.isFull;
}

it('does not report a healthy or missing disk as full, nor one without a size', async () => {
  expect(await Promise.all([tmpdir(), '/nowhere', '/proc'].map(isFull))).toEqual([false, false, false]);
});

it('reports a disk without free blocks as full', async () => {
  const stats = { ...(await fs.statfs(tmpdir())), bavail: 0 };
  const statfs = vi.spyOn(fs, 'statfs').mockResolvedValue(stats);
  syncBuiltinESMExports();
  onTestFinished(() => {
    statfs.mockRestore();
    syncBuiltinESMExports();
  });
  expect(await isFull(tmpdir())).toBe(true);
});
