import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import type { RunLine } from '../../src/api/schemas/runs.ts';
import { ROOT, run, scratch, start, startWarm } from './command.ts';

it('a multi-run host resumes active runs after a crash and controls each run independently', async () => {
  const folder = scratch();
  const data = path.join(ROOT, 'data/iris');
  const file = path.join(folder, 'irises.yaml');
  writeFileSync(
    file,
    `data: { table: ${data}/iris.csv, target: species }\nmodel: { architecture: mlp, hidden: [8] }\nbatch: 16
outer: { innerSteps: 5 }\nstop: { steps: 1000000 }\nislands: 1\n`,
  );
  const serve = (port: string) => start(['serve', '--port', port, '--data-root', data], folder);
  const first = serve('0');
  await first.said(/on 127\.0\.0\.1:\d+/);
  await first.said('heliotrope chat RUN --serve');
  const port = /on 127\.0\.0\.1:(\d+)/.exec(first.stderr())![1]!;

  const submitted = await run(['runs', 'submit', file, '--json'], folder);
  expect([submitted.status, submitted.stderr]).toEqual([0, expect.any(String)]);
  const { invitation } = JSON.parse(submitted.stdout) as { readonly invitation: string };
  expect(invitation).toMatch(new RegExp(`^http://127\\.0\\.0\\.1:${port}/join/irises#invitation=`));
  const second = await run(['runs', 'submit', file, '--name', 'others'], folder);
  expect(second.stdout).toMatch(/^others is waiting for islands/);
  writeFileSync(path.join(folder, 'greedy.yaml'), 'data: /etc/passwd\n');
  const greedy = await run(['runs', 'submit', 'greedy.yaml'], folder);
  expect([greedy.status, greedy.stderr]).toEqual([2, expect.stringMatching(/HELIO-1007.*\/etc\/passwd.*--data-root/s)]);

  // A corrected run file can be resubmitted under the same name.
  const wrong = path.join(folder, 'wrong.yaml');
  writeFileSync(wrong, readFileSync(file, 'utf8').replace('target: species', 'target: colour'));
  const refused = await run(['runs', 'submit', wrong, '--name', 'corrected'], folder);
  expect([refused.status, refused.stderr]).toEqual([2, expect.stringMatching(/HELIO-1003.*no column colour/s)]);
  const corrected = await run(['runs', 'submit', file, '--name', 'corrected'], folder);
  expect(corrected.stdout).toMatch(/^corrected is waiting for islands/);
  expect((await run(['runs', 'stop', 'corrected'], folder)).status).toBe(0);

  const lines = async (): Promise<ReadonlyMap<string, RunLine>> => {
    const { stdout } = await run(['runs', 'status', '--json'], folder);
    return new Map((JSON.parse(stdout) as RunLine[]).map((line) => [line.run, line]));
  };
  const step = async (): Promise<number> => (await lines()).get('irises')?.runStep ?? 0;
  const island = startWarm(['join', invitation, '--name', 'attic', '--threads', '1'], folder);
  await expect.poll(step).toBeGreaterThan(0);

  first.child.kill('SIGKILL');
  await first.done;
  const unreached = await run(['runs', 'status'], folder);
  expect([unreached.status, unreached.stderr]).toEqual([3, expect.stringMatching(/HELIO-4002.*heliotrope serve/s)]);
  const again = serve(port);
  // A host resumes its runs one at a time.
  for (const name of ['irises', 'others']) await again.said(`${name}: waiting for 1 island`);
  const resumedAt = await step();
  await expect.poll(step).toBeGreaterThan(resumedAt);

  expect((await run(['runs', 'stop', 'irises'], folder)).status).toBe(0);
  expect((await island.done).status).toBe(0);
  const stateOf = async (name: string): Promise<string | undefined> => (await lines()).get(name)?.state;
  await expect.poll(() => stateOf('irises')).toBe('interrupted');
  await expect.poll(() => existsSync(path.join(folder, 'runs/irises/report.html'))).toBe(true);
  expect(await stateOf('others')).toBe('gathering');
  expect((await run(['runs', 'remove', 'others'], folder)).stderr).toMatch(/is already running/);
  for (const over of ['irises', 'corrected']) expect((await run(['runs', 'remove', over], folder)).status).toBe(0);
  expect([...(await lines()).keys()]).toEqual(['others']);
  again.child.kill('SIGTERM');
  expect((await again.done).status).toBe(0);
});
