import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { linkIn, runWarm, scratch, startWarm } from './command.ts';
import { lightRun } from './light-run.ts';

const OPEN = { islands: undefined, outer: undefined };

it('`serve` starts with the first machine, which gets the model if the host shares it', async () => {
  const folder = scratch();
  const file = lightRun(folder, 'open', { ...OPEN, stop: { steps: 8 } });
  const host = startWarm(['serve', file, '--port', '0', '--no-lan', '--share-model'], folder);
  await host.said('this host does not train');
  const joined = await runWarm(['join', linkIn(host.stderr()), '--threads', '1', '--json'], folder);
  expect((await host.done).status).toBe(0);
  const weightsIn = (run: string) => readFileSync(path.resolve(folder, run, 'model.safetensors'));
  expect(weightsIn(JSON.parse(joined.stdout).result)).toEqual(weightsIn('runs/open'));
});

it('`train --host` trains here, admits a friend, and shows a paused run', async () => {
  const folder = scratch();
  const file = lightRun(folder, 'both', { ...OPEN, stop: { steps: 1e6 } });
  const host = startWarm(['train', file, '--host', '127.0.0.1', '--port', '0'], folder);
  await host.said('island-1 is ready');
  const friend = startWarm(['join', linkIn(host.stderr()), '--name', 'friend', '--threads', '1'], folder);
  await host.said(/friend is (ready|training)/);
  await runWarm(['runs', 'pause', 'both'], folder);
  expect(await runWarm(['status', 'both'], folder)).toMatchObject({
    status: 0,
    stdout: expect.stringMatching(/paused at step/),
  });
  for (const each of [host, friend]) each.child.kill('SIGINT');
  await Promise.all([host.done, friend.done]);
});
