/** Sweeps through the commands, `connect()` and the app, against a community server in this process. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { buildWeb } from '../../../scripts/build/build-web.mjs';
import { launchChromium } from '../../../scripts/test/launch-chromium.mjs';
import type { Sweep, SweepList } from '../../../src/api/schemas/sweeps.ts';
import { runCommand } from '../../../src/cli/run-command.ts';
import { connect } from '../../../src/index.ts';
import { IS_SOAK } from '../../soak.ts';
import { expectAccessible } from '../../web/page-checks.ts';
import { type Caller, type CommunityServer, runFile, startCommunity, startProvider, TEXT } from './server.ts';

let server: CommunityServer;
let alice: Caller;

const sweepFile = (parameters: object, steps = 20, change: object = {}): string =>
  runFile(steps, { sweep: { parameters }, ...change });
const submit = (request: object): Promise<Sweep> =>
  alice.ask('POST', '/v1/sweeps', { name: 'seeds', budget: '1', file: sweepFile({ seed: [1, 2, 3] }), ...request });
const balance = async (): Promise<number> =>
  (await alice.ask<{ availableMicro: number }>('GET', '/v1/tenant')).availableMicro;

async function heliotrope(...args: string[]) {
  let output = '';
  const spies = (['stdout', 'stderr'] as const).map((stream) =>
    vi.spyOn(process[stream], 'write').mockImplementation((text) => {
      output += text;
      return true;
    }),
  );
  const status = await runCommand(['node', 'heliotrope', ...args]);
  for (const spy of spies) spy.mockRestore();
  return { status, output };
}
const runs = (...args: string[]) => heliotrope('runs', ...args, '--host', server.url);

function write(name: string, text: string): string {
  writeFileSync(path.join(server.folder, name), text);
  return path.join(server.folder, name);
}

beforeAll(async () => {
  server = await startCommunity();
  alice = await server.invite('alice', { credits: '10', quotas: { jobs: 5 } });
  await alice.upload('text.txt', TEXT);
  write('text.txt', TEXT);
  vi.stubEnv('HELIOTROPE_TOKEN', alice.token);
  vi.stubEnv('HELIOTROPE_HOME', path.join(server.folder, 'home'));
});
afterAll(async () => {
  await server.close();
  vi.unstubAllEnvs();
});

it('refuses a bad sweep as a whole, and keeps neither trials nor credits', async () => {
  await expect(submit({ budget: '11' })).rejects.toThrow(/^409 .*needs 11 credits/);
  await expect(submit({ file: sweepFile({ seed: [1, 2, 3, 4, 5, 6] }) })).rejects.toThrow(/no room for 6 trials/);
  await expect(submit({ file: runFile() })).rejects.toThrow(/^400 .*no `sweep` section/);
  await expect(alice.submit({ file: sweepFile({ seed: [1, 2] }) })).rejects.toThrow(/^400 .*has a sweep/);
  const url = `${server.url.replace('http', 'https')}/healthz#sha256=${'0'.repeat(64)}`;
  const file = runFile(20, { sweep: { earlyStopping: false, parameters: { data: ['text.txt', url] } } });
  await expect(submit({ file })).rejects.toThrow(/^403 .*does not fetch URLs/);
  // On a busy machine, the error of a missing file arrives in the trials instead of the response.
  const late = await submit({ file: sweepFile({ seed: [1, 2] }, 20, { data: 'absent.txt' }) }).then(
    async ({ id, trials }) =>
      JSON.stringify([
        await Promise.all(trials.map((trial) => alice.until(trial.id))),
        await alice.ask('DELETE', `/v1/sweeps/${id}`),
      ]),
    String,
  );
  expect(late).toMatch(/absent.txt.*matches nothing/);
  expect([await alice.ask('GET', '/v1/jobs'), await balance()]).toEqual([{ jobs: [], hasMore: false }, 10e6]);
});

it('quotes, submits, lists, cancels and deletes a sweep, which outlasts a restart', async () => {
  const file = write('rates.yaml', sweepFile({ 'inner.learningRate': [0.01, 0.02] }));
  expect((await heliotrope('train', file)).output).toMatch(/has a sweep[\s\S]*runs submit/);
  expect((await runs('submit', file, '--yes', '--budget', '3')).output).toMatch(/40 steps[\s\S]*covers all 2 trials/);
  const [seeds, again] = await Promise.all([submit({ key: 'k' }), submit({ key: 'k' })]);
  expect([again.id, again.budgetMicro]).toEqual([seeds.id, 1e6]);

  await server.restart();
  await expect.poll(() => balance().catch(String)).toBe(6e6);
  const page = await alice.ask<SweepList>('GET', `/v1/sweeps?limit=1&after=${seeds.id}`);
  expect(page).toMatchObject({ sweeps: [{ name: 'rates' }], hasMore: false });
  expect((await runs('status')).output).toMatch(/rates-2 [\s\S]*rates \(sweep-\S+\): 0 of 2 trials/);
  expect((await runs('remove', 'rates')).output).toContain('2 unfinished trials');
  expect((await runs('download', 'rates')).output).toContain('has no best trial');

  // The others get the budget of a cancelled trial.
  await alice.until((await alice.ask<{ id: string }>('POST', `/v1/jobs/${seeds.trials[0]!.id}/cancel`, {})).id);
  const client = await connect({ url: server.url, token: alice.token });
  expect((await client.sweep('seeds')).trials.map(({ budgetMicro }) => budgetMicro)).toEqual([0, 499_999, 500_001]);
  expect(await balance()).toBe(6e6);
  await client.cancelSweep('seeds');
  await runs('cancel', 'rates');
  expect(await runs('logs', 'rates', '--follow')).toMatchObject({
    status: 1,
    output: expect.stringMatching(/rates-2 +0.02 +cancelled/),
  });
  await expect.poll(balance).toBe(10e6);
  await client.removeSweep('seeds');

  const namesake = await alice.submit({ name: 'rates' });
  expect((await runs('status', 'rates')).output).toContain(`${namesake.id} or ${page.sweeps[0]!.id}`);
  await runs('cancel', namesake.id);
  await alice.until(namesake.id);
  await runs('remove', namesake.id);
  await runs('remove', 'rates');
  expect([await client.sweeps(), await client.jobs(), server.faults]).toEqual([[], [], []]);
});

it.runIf(IS_SOAK)(
  '[soak] trains the trials on a real island, stops a poor one, and compares them',
  async () => {
    const provider = await startProvider(server.url, server.folder);
    onTestFinished(() => provider.stop());
    const parameters = { 'inner.learningRate': [0.003, 0.000001, 0.02] };
    const file = write('grid.yaml', sweepFile(parameters, 800, { outer: { innerSteps: 50 } }));
    const { status, output } = await runs('submit', file, '--yes', '--budget', '3', '--follow');
    const { sweeps } = await alice.ask<SweepList>('GET', '/v1/sweeps');
    const { id, trials, best, spentMicro, budgetMicro, energyQuality } = sweeps[0]!;
    expect(status, output).toBe(0);
    expect(energyQuality).toBe('assumed');
    expect(trials[1]).toMatchObject({ state: 'stopped', status: { reason: 'pruned' }, hasModel: true });
    expect(trials[1]!.step).toBeLessThan(800);
    const winner = trials.find((trial) => trial.id === best)!;
    // As docs/guides/jobs.md says. A pruned trial can have a lower loss, because this short text is soon overfitted.
    const succeeded = trials.filter(({ state }) => state === 'succeeded');
    expect(winner.validationLoss).toBe(Math.min(...succeeded.map(({ validationLoss }) => validationLoss!)));
    expect(winner.validationLoss).toBeLessThan(trials[1]!.validationLoss!);
    expect([budgetMicro, await balance()]).toEqual([3e6, 10e6 - spentMicro]);
    expect((await provider.client.mine()).funds.availableMicro).toBe(spentMicro);

    await buildWeb();
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await browser.newPage();
    page.setDefaultTimeout(0);
    await page.goto((await alice.ask<{ link: string }>('POST', '/v1/tenant/links', {})).link);
    await page.getByRole('link', { name: 'Compare the trials' }).first().click();
    await page.getByRole('heading', { level: 1, name: `${winner.name} is the best trial` }).waitFor();
    await page.getByRole('row', { name: /grid-2.*0.000001.*fell behind/ }).waitFor();
    await page.locator('figure canvas').waitFor();
    expect(page.url()).toContain(`/sweeps/${id}`);
    await expectAccessible(page);
    expect(server.faults).toEqual([]);
  },
  900_000,
);
