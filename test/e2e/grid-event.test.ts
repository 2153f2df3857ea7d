import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, expect, it } from 'vitest';
import { adrEvent, localVtn } from '../services/vtn.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { run, scratch, startWarm, tinyRun } from './command.ts';

/** A grid operator's demand-response event, as seen by the island, its owner and the coordinator. */

slowDownSteps();

interface Status {
  readonly mergedTokens: number;
  readonly islands: readonly {
    readonly status: string;
    readonly tokens: number;
    readonly standing: { readonly reason: string };
  }[];
}

const ends: (() => unknown)[] = [];
afterEach(async () => {
  for (const end of ends.splice(0).reverse()) await end();
});
const soon = { interval: 300 };

it('an unannounced event stops training without loss and persists while the VTN is down; another event limits power', async () => {
  const folder = scratch();
  const vtn = await localVtn();
  ends.push(() => vtn.device.stop());
  writeFileSync(path.join(folder, 'secret.txt'), 's3cret\n');
  const site = path.join(folder, 'site.yaml');
  writeFileSync(
    site,
    `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }
machine: { idleW: 40, trainW: 200 }
policy: { mode: always }
gridOperator:
  kind: openadr-3
  baseUrl: ${vtn.baseUrl}
  program: Flex
  clientId: { text: home-7 }
  clientSecret: { file: secret.txt }
  pollS: 5
`,
  );
  const serving = startWarm(
    ['serve', tinyRun(folder, 'event', { islands: 1, stop: { steps: 100_000 } }), '--port', '0'],
    folder,
  );
  ends.push(() => serving.child.kill('SIGKILL'));
  const link = /heliotrope join '(https?:[^']+)'/;
  await serving.said(link);
  const home = startWarm(
    [
      'join',
      link.exec(serving.stderr())![1]!,
      '--name',
      'attic',
      '--threads',
      '1',
      '--site',
      site,
      '--state',
      path.join(folder, 'attic'),
    ],
    folder,
  );
  ends.push(() => home.child.kill('SIGKILL'));
  const status = async (): Promise<Status> =>
    JSON.parse((await run(['status', 'event', '--json'], folder)).stdout) as Status;
  const attic = async () => (await status()).islands[0]!;
  await serving.said('attic is ready');
  await expect.poll(async () => (await attic()).tokens, soon).toBeGreaterThan(0);

  const begins = new Date().toISOString();
  vtn.events = [adrEvent({ type: 'SIMPLE', value: 3, start: begins })];
  await home.said(/not training: The grid operator \(Flex: evening peak\) allows 0 W until \d\d:\d\d/);
  await expect.poll(async () => (await attic()).status, soon).toBe('away');
  const { tokens, standing } = await attic();
  expect(standing.reason).toBe('grid-signal');
  await expect.poll(async () => (await status()).mergedTokens, soon).toBe(tokens);

  // While the operator is unreachable, the last known event stays in force.
  vtn.instead = { status: 503, body: '' };
  await home.said('the grid operator is unavailable: The grid operator’s VTN at');
  expect((await attic()).tokens).toBe(tokens);
  await expect
    .poll(async () => (await run(['status'], folder)).stdout, soon)
    .toMatch(
      /^home: Waiting for the grid operator's limit to end\n.*allows 0 W until.*\n {2}no signal from the grid operator: .* returned HTTP 503/,
    );

  // The operator cancels the event.
  vtn.events = [];
  vtn.instead = undefined;
  await home.said('the grid operator is reachable again');
  await expect.poll(async () => (await attic()).tokens, soon).toBeGreaterThan(tokens);

  vtn.events = [adrEvent({ type: 'DISPATCH_SETPOINT', value: 0.15, start: new Date().toISOString() })];
  await home.said(
    /training: The energy mode is "always"\. The grid operator \(Flex: evening peak\) allows 150 W until \d\d:\d\d\./,
  );
  expect((await attic()).status).toBe('training');
  for (const each of [home, serving]) each.child.kill('SIGINT');
  await Promise.all([home.done, serving.done]);
});
