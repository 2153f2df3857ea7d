import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, expect, it } from 'vitest';
import type { IslandDetail } from '../../src/api/schemas/islands.ts';
import { readSecret } from '../coordinator/run-folder/secrets.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { run, runWarm, scratch, start, startWarm, tinyRun } from './command.ts';

/** Commands for a home's owner (`provide --mode`, `status` without a run), and the priority of training threads. */

slowDownSteps();

const ends: (() => unknown)[] = [];
afterEach(async () => {
  for (const end of ends.splice(0).reverse()) await end();
});
const soon = { timeout: 120_000, interval: 300 };

/** Returns the niceness of each thread, in the order of their start times. See proc(5), fields 19 and 22. */
const nicenessOfThreads = (pid: number): readonly number[] =>
  readdirSync(`/proc/${pid}/task`)
    .map((thread) =>
      readFileSync(`/proc/${pid}/task/${thread}/stat`, 'utf8')
        .replace(/^.*\) /s, '')
        .split(' '),
    )
    .sort((a, b) => Number(a[19]) - Number(b[19]))
    .map((fields) => Number(fields[16]));

it('applies a mode change immediately, reports its status, and trains at the lowest priority', async () => {
  const folder = scratch();
  const status = async () => run(['status'], folder);
  const none = await status();
  expect([none.status, none.stderr]).toEqual([
    2,
    expect.stringMatching(/No run is named, and this machine is not set up.*heliotrope status RUN/s),
  ]);
  const flags = [
    '--lat',
    '48',
    '--lon',
    '7.85',
    '--time-zone',
    'Europe/Berlin',
    '--pv-peak',
    'none',
    '--idle-only',
    '--yes',
  ];
  const made = await runWarm(['provide', ...flags, '--mode', 'sun-sometimes'], folder);
  expect([made.status, made.stderr]).toEqual([
    2,
    expect.stringContaining('Use one of: off, sun, sun-and-battery, always, waste.'),
  ]);
  expect((await runWarm(['provide', ...flags, '--mode', 'always'], folder)).status).toBe(0);
  const site = path.join(folder, 'home/site/site.yaml');
  const written = readFileSync(site, 'utf8');
  // Force training, regardless of other load on this machine.
  await run(['resume', '--for', '1h'], folder);

  const serving = startWarm(
    ['serve', tinyRun(folder, 'moods', { islands: 1, stop: { steps: 100_000 } }), '--port', '0'],
    folder,
  );
  ends.push(() => serving.child.kill('SIGKILL'));
  const link = /heliotrope join '(https?:[^']+)'/;
  await serving.said(link);
  const home = start(
    [
      'join',
      link.exec(serving.stderr())![1]!,
      '--name',
      'attic',
      '--threads',
      '2',
      '--site',
      site,
      '--state',
      path.join(folder, 'attic'),
    ],
    folder,
  );
  ends.push(() => home.child.kill('SIGKILL'));
  await serving.said('attic is ready');
  await expect
    .poll(async () => (await status()).stdout, soon)
    .toMatch(/^home: Training · 200 W limit\n {2}Resumed by you until/);
  if (existsSync('/proc/self/task')) {
    // The main thread trains, together with the engine's thread pool, which starts last.
    const niceness = nicenessOfThreads(home.child.pid!);
    expect([niceness[0], niceness.at(-1)]).toEqual([19, 19]);
  }

  // The run's dashboard can control the island, because the home is on the host's machine.
  const { port } = new URL(link.exec(serving.stderr())![1]!);
  const ofRun = `http://127.0.0.1:${port}/v1/runs/moods`;
  const headers = {
    authorization: `Bearer ${readSecret(path.join(folder, 'runs/moods'), 'run.admin')}`,
    'content-type': 'application/json',
  };
  const shown = async () => (await (await fetch(`${ofRun}/islands/attic`, { headers })).json()) as IslandDetail;
  const steer = (what: string) =>
    fetch(`${ofRun}/commands`, {
      method: 'POST',
      headers,
      body: JSON.stringify({ kind: 'island', island: 'attic', what }),
    });
  await expect.poll(shown, soon).toMatchObject({ mode: 'always', may: ['pause', 'drain', 'mode'] });
  expect((await steer('pause')).status).toBe(204);
  await home.said('not training: ');
  expect((await steer('resume')).status).toBe(204);
  await run(['resume', '--for', '1h'], folder);

  const off = await runWarm(['provide', '--mode', 'off'], folder);
  expect([off.status, off.stdout]).toEqual([
    0,
    expect.stringMatching(/^The mode is now off\. A running island that uses .*site\.yaml applies it immediately\./),
  ]);
  expect(readFileSync(site, 'utf8')).toBe(written.replace('mode: always', 'mode: off'));
  await home.said('the site file changed: the new policy is in effect');
  await home.said('not training: The energy mode is "off".');
  await expect
    .poll(async () => (await status()).stdout, soon)
    .toMatch(/^home: Training is off\n {2}The energy mode is "off"\.\n {2}heliotrope provide --mode sun\n/);
  const sunless = await runWarm(['provide', '--mode', 'sun-only'], folder);
  expect([sunless.status, sunless.stderr]).toEqual([2, expect.stringContaining('has no solar panels and no meter')]);
  expect((await runWarm(['provide', '--mode', 'always'], folder)).status).toBe(0);
  await home.said(/mode is "off"\.[\s\S]*training: Resumed by you/);
  for (const each of [home, serving]) each.child.kill('SIGINT');
  await Promise.all([home.done, serving.done]);
});
