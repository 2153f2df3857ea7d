/** Warnings about keys without effect reach the user on each path that starts a run. api.test.ts checks `train`. */
import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { type RunConfig, simulate } from '../../src/index.ts';
import { ROOT, run, scratch, start } from '../e2e/command.ts';

const cwd = scratch();
afterAll(() => rmSync(cwd, { recursive: true, force: true }));
const here = { cwd, env: { HELIOTROPE_HOME: path.join(cwd, 'home'), HELIOTROPE_RUNS: 'runs' } };
const data = path.join(ROOT, 'data/iris');
const irises = {
  data: { table: path.join(data, 'iris.csv'), target: 'species' },
  islands: 1,
  context: 64,
  inner: { weightDecay: { kernel: 0.1 } },
  stop: { steps: 2, tokens: 1_000 },
  market: { maxPrice: 1 },
} satisfies RunConfig;
const ANYWHERE = ['context', 'inner.weightDecay.kernel', 'stop.tokens'];

const reportedIn = (text: string) => text.match(/[\w.]+(?= ha(s|ve) no effect)/g);

it('simulate reports the keys of a run object', async () => {
  const events = await Array.fromAsync(simulate(irises, here));
  expect(reportedIn(JSON.stringify(events))).toEqual([...ANYWHERE, 'market.maxPrice']);
});

it('a host reports the keys of a submitted run, which may still rent islands', async () => {
  const host = start(['serve', '--port', '0', '--no-lan', '--data-root', data], cwd);
  try {
    await host.said(/submit one/);
    writeFileSync(path.join(cwd, 'irises.yaml'), JSON.stringify(irises));
    const { stderr } = await run(['runs', 'submit', 'irises.yaml'], cwd);
    expect(reportedIn(stderr)).toEqual(ANYWHERE);
  } finally {
    host.child.kill();
    await host.done;
  }
});
