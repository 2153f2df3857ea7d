import { mkdirSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import type { HostedJob } from '../../src/api/schemas/community.ts';
import { runWarm, scratch, start } from './command.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));

it('ends with a paid job that its link opens, and leaves nothing behind', { timeout: 600_000 }, async () => {
  const temporary = path.join(folder, 'tmp');
  mkdirSync(temporary);
  const quickstart = start(['quickstart', '--community', '--steps', '40'], folder, { TMPDIR: temporary });
  let printed = '';
  quickstart.child.stdout!.on('data', (data) => (printed += data));
  await quickstart.said('draws 200 W');
  await quickstart.said('Press Ctrl-C');
  // The links are printed before the job trains, and again at the end.
  const tenantLinks = () => [...printed.matchAll(/tenant's jobs: +(\S+)\n/g)].map((match) => match[1]!);
  await expect.poll(tenantLinks).toHaveLength(2);

  const link = tenantLinks()[1]!;
  expect((await runWarm(['login', link], folder)).status).toBe(0);
  const jobs = JSON.parse((await runWarm(['runs', 'status', '--json'], folder)).stdout) as HostedJob[];
  expect(jobs).toMatchObject([{ name: 'quickstart-community', state: 'succeeded', energyQuality: 'assumed' }]);
  expect(jobs[0]!.spentMicro).toBeGreaterThan(0);

  quickstart.child.kill('SIGINT');
  expect((await quickstart.done).status).toBe(0);
  expect(readdirSync(temporary).filter((name) => name.startsWith('heliotrope-'))).toEqual([]);
  await expect(fetch(link)).rejects.toThrow();
});
