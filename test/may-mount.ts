import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

/** Whether this process may mount a small disk, which needs root and CAP_SYS_ADMIN. */
export function mayMount(): boolean {
  const place = mkdtempSync(path.join(tmpdir(), 'heliotrope-mount-'));
  const done = spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=4k', 'tmpfs', place]).status === 0;
  if (done) spawnSync('umount', ['-l', place]);
  rmSync(place, { recursive: true, force: true });
  return done;
}
