import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, expect, it } from 'vitest';
import { linkFinding } from '../../src/cli/commands/doctor.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-link-'));
afterEach(() => rmSync(folder, { recursive: true, force: true }));

it('doctor reports the TCP throughput limit on a high-latency link, and how to raise it', () => {
  const file = path.join(folder, 'tcp_wmem');
  writeFileSync(file, '4096\t16384\t4194304\n');
  expect(linkFinding(file)).toMatchObject([
    { ok: true, found: expect.stringContaining('252 Mbit/s'), fix: expect.stringContaining('tcp_wmem') },
  ]);
  writeFileSync(file, '4096\t16384\t67108864\n');
  expect(linkFinding(file)[0]).not.toHaveProperty('fix');
  writeFileSync(file, 'nothing of the kind');
  expect(linkFinding(file)).toEqual([]);
  expect(linkFinding(path.join(folder, 'absent'))).toEqual([]);
});
