import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { constants, getPriority } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import type { IslandShare } from '../../src/coordinator/features/energy/run-energy.ts';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { drawnWh, type EnergyInterval, readInterval, reportOf } from '../../src/energy/accounting/index.ts';
import { FINISH_LINE } from '../../src/energy/provider/last-upload.ts';
import type { EnergyReportMessage } from '../../src/exchange/protocol/energy.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { run, runWarm, scratch, start, startWarm, tinyRun } from './command.ts';
import { lightRun } from './light-run.ts';

/** An island in a home: the owner's policy, and its effects as seen by the host. */

slowDownSteps();

interface Status {
  readonly phase: string;
  readonly merges: number;
  readonly islands: readonly {
    readonly island: string;
    readonly status: string;
    readonly tokens: number;
    readonly standing: {
      readonly reason: string;
      readonly next: { readonly what: string; readonly atS: number | null } | null;
    };
  }[];
}

interface Counted {
  readonly islands: readonly { readonly island: string; readonly tokens: number; readonly energy: IslandShare }[];
}

const siteFile = (folder: string, more: string): string => {
  const file = path.join(folder, 'site.yaml');
  writeFileSync(file, `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }\n${more}`);
  return file;
};

/** Reads all energy log records under a folder. */
const energyLogIn = (folder: string): readonly EnergyInterval[] =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((file) => /energy[/\\][\d-]+\.jsonl$/.test(file))
    .flatMap((file) => readFileSync(path.join(folder, file), 'utf8').trim().split('\n'))
    .map((line) => readInterval(line, 'here'));

describe('an island in a home', () => {
  it('exits promptly when stopped, even while waiting for unresponsive meters', async () => {
    const folder = scratch();
    const asked = Promise.withResolvers<void>();
    const silent = createServer(() => asked.resolve()).listen(0, '127.0.0.1');
    await once(silent, 'listening');
    const { port } = silent.address() as AddressInfo;
    const site = siteFile(folder, `evcc: { host: 127.0.0.1, port: ${port} }\npolicy: { mode: always }\n`);
    const island = start(['join', 'http://127.0.0.1:9/join/r', '--name', 'attic', '--site', site], folder);
    await asked.promise;
    island.child.kill('SIGINT');
    expect(await island.done).toMatchObject({ status: 130, stderr: expect.stringContaining('attic: stopped') });
    // An island that waits for the meter reports its timeout.
    expect(island.stderr()).not.toContain('did not answer');
    silent.close();
  });

  it('uploads its round before it exits at the end of its lease', async () => {
    const folder = scratch();
    const site = siteFile(folder, 'policy: { mode: always }\n');
    // The round never ends by itself.
    const outer = { innerSteps: 100_000, handOver: true };
    const serving = startWarm(
      ['serve', lightRun(folder, 'leased', { islands: 1, stop: { steps: 200_000 }, outer }), '--port', '0'],
      folder,
    );
    const link = /heliotrope join '(https?:[^']+)'/;
    await serving.said(link);
    const options = ['--threads', '1', '--site', site, '--state', 'attic', '--exit-on-stdin-close'];
    const home = start(['join', link.exec(serving.stderr())![1]!, '--name', 'attic', ...options], folder, {}, true);
    await home.said('training from step 0');
    const shown = async () => JSON.parse((await run(['status', 'leased', '--json'], folder)).stdout) as Status;
    await expect.poll(async () => (await shown()).islands[0]?.tokens, { interval: 500 }).toBeGreaterThan(0);
    home.child.stdin!.write(`${FINISH_LINE}\n`);
    const { status, stderr } = await home.done;
    serving.child.kill('SIGTERM');
    await serving.done;
    const trained = Number(/trained ([\d,]+) step/.exec(stderr)![1]!.replaceAll(',', ''));
    const receipt = JSON.parse(readFileSync(path.join(folder, 'attic/receipts.jsonl'), 'utf8'));
    expect([status, receipt.steps]).toEqual([130, trained]);
  });

  it('is paused and resumed by its owner, is shown as away, and does not block the run', async () => {
    const folder = scratch();
    const site = siteFile(folder, 'policy: { mode: always }\n');
    const file = lightRun(folder, 'sunny', {
      islands: 2,
      stop: { steps: 5_000 },
      outer: { innerSteps: 25, quorum: 1 },
    });
    const serving = startWarm(['serve', file, '--port', '0'], folder);
    const link = /heliotrope join '(https?:[^']+)'/;
    await serving.said(link);
    const url = link.exec(serving.stderr())![1]!;
    const lab = start(['join', url, '--name', 'lab', '--threads', '1', '--state', path.join(folder, 'lab')], folder);
    const home = start(
      ['join', url, '--name', 'attic', '--threads', '1', '--site', site, '--state', path.join(folder, 'attic')],
      folder,
      { HELIOTROPE_PRIORITY: '' },
    );
    const status = async (): Promise<Status> =>
      JSON.parse((await run(['status', 'sunny', '--json'], folder)).stdout) as Status;
    const attic = async () => (await status()).islands.find(({ island }) => island === 'attic');
    await serving.said('attic is ready');
    expect(getPriority(home.child.pid)).toBeGreaterThanOrEqual(constants.priority.PRIORITY_BELOW_NORMAL);
    expect(getPriority(lab.child.pid)).toBe(getPriority());
    await expect.poll(async () => (await attic())?.tokens, { interval: 500 }).toBeGreaterThan(0);
    const paused = await run(['pause', '--for', '2h'], folder);
    expect([paused.status, paused.stdout]).toEqual([
      0,
      expect.stringMatching(/^Paused until \w+,? \d\d:\d\d \S+; to resume earlier: heliotrope resume/),
    ]);
    await home.said('not training: Paused by you until');
    await home.said("the engine's memory is free");
    await expect.poll(async () => (await attic())?.status, { interval: 300 }).toBe('away');
    const away = (await attic())!;
    expect(away.standing).toMatchObject({
      reason: 'paused-by-owner',
      next: { what: expect.stringMatching(/^Paused by you until \d\d:\d\d\.$/) },
    });
    expect(away.standing.next!.atS! - Date.now() / 1000).toBeGreaterThan(7_000);
    const merges = (await status()).merges;
    await expect.poll(async () => (await status()).merges, { interval: 500 }).toBeGreaterThan(merges + 1);
    const later = (await attic())!;
    expect(later.status).toBe('away');
    const resumed = await run(['resume'], folder);
    expect(resumed.stdout).toBe('The energy policy applies again.\n');
    await expect.poll(async () => (await attic())?.status, { interval: 300 }).toBe('training');
    await expect.poll(async () => (await attic())?.tokens, { interval: 500 }).toBeGreaterThan(later.tokens);
    for (const each of [home, lab, serving]) each.child.kill('SIGINT');
    await Promise.all([home.done, lab.done, serving.done]);
    // The energy log has 200 W (from site.yaml) during training and nothing during the pause.
    const { totalWh, fromMs, toMs, quality } = reportOf(energyLogIn(path.join(folder, 'home')));
    expect(totalWh).toBeGreaterThan(0);
    expect(totalWh).toBeLessThan((200 * (toMs - fromMs)) / 3_600_000);
    expect(quality).toBe('assumed');
  });

  it("reports the same energy in the run as in the home's energy log, even after the island is killed", async () => {
    const folder = scratch();
    const site = siteFile(
      folder,
      `solar: { arrays: [{ peakW: 8000, tiltDeg: 30, azimuthDeg: 180 }] }
grid: { zone: DE, intensity: { kind: constant, gPerKWh: 380 }, tariff: { kind: constant, perKWh: 0.32 } }
machine: { idleW: 30, trainW: 150, embodiedKg: 300 }
policy: { mode: always }
`,
    );
    const file = lightRun(folder, 'counted', {
      islands: 2,
      stop: { steps: 100_000 },
      outer: { innerSteps: 100, quorum: 1 },
    });
    const serving = startWarm(['serve', file, '--port', '0'], folder);
    const link = /heliotrope join '(https?:[^']+)'/;
    await serving.said(link);
    const url = link.exec(serving.stderr())![1]!;
    const join = (name: string, more: readonly string[] = []) =>
      startWarm(['join', url, '--name', name, '--threads', '1', '--state', path.join(folder, name), ...more], folder);
    const lab = join('lab');
    const first = join('attic', ['--site', site]);
    await serving.said('attic is ready');
    const status = async (): Promise<Counted> =>
      JSON.parse((await run(['status', 'counted', '--json'], folder)).stdout) as Counted;
    const attic = async () => (await status()).islands.find(({ island }) => island === 'attic')!;
    await expect.poll(async () => (await attic()).tokens, { interval: 500 }).toBeGreaterThan(0);
    first.child.kill('SIGKILL');
    await first.done;
    await serving.said('attic is gone');
    const trained = (await attic()).tokens;
    const home = join('attic', ['--site', site]);
    await expect.poll(async () => (await attic()).tokens, { interval: 500 }).toBeGreaterThan(trained);
    // Until the island shares energy data with the host, its energy is estimated from CPU time.
    expect((await attic()).energy).toMatchObject({ coveredS: 0, qualityWh: { measured: 0, modelled: 0 } });
    // The owner shuts down cleanly and restarts. The energy that was already reported is kept.
    home.child.kill('SIGINT');
    await home.done;
    const { energy: reported } = await attic();
    expect(reported.coveredS).toBeGreaterThan(0);
    const shown = await run(['status', 'counted'], folder);
    expect(shown.stdout).toMatch(/\n {2}\S+ k?Wh, \S+ gCO2e \(location-based\); .*assumed/);
    expect(shown.stdout).toMatch(/\n +\S+ k?Wh in [\d.]+ m?s: .*(sun|unallocated|grid)/);
    const again = join('attic', ['--site', site]);
    const tokens = (await attic()).tokens;
    await expect.poll(async () => (await attic()).tokens, { interval: 500 }).toBeGreaterThan(tokens);
    await run(['runs', 'stop', 'counted'], folder);
    await Promise.all([serving.done, again.done]);
    lab.child.kill('SIGINT');
    await lab.done;

    const of = (name: string): string => readFileSync(path.join(folder, 'runs/counted', name), 'utf8');
    const summary = JSON.parse(of('summary.json')) as Summary;
    const energy = summary.energy!;
    const share = summary.islandDetails.find(({ island }) => island === 'attic')!.energy!;
    // The host's totals equal those in the home's files exactly.
    const accounts = readdirSync(path.join(folder, 'home/site/energy/runs'));
    expect(accounts).toEqual([expect.stringMatching(/^counted-[0-9a-f]{8}-attic\.json$/)]);
    const { totals } = JSON.parse(
      readFileSync(path.join(folder, 'home/site/energy/runs', accounts[0]!), 'utf8'),
    ) as EnergyReportMessage;
    expect(share).toMatchObject({
      coveredS: totals.coveredS,
      cost: totals.cost,
      embodiedG: totals.embodiedG,
      market: totals.market,
      refused: null,
    });
    expect(share.totalWh - share.estimatedWh).toBeCloseTo(drawnWh(totals), 9);
    for (const source of ['pv', 'battery', 'grid'] as const)
      expect(share.computeWh[source]).toBe(totals.computeWh[source]);
    // The totals cover the period of participation, including every record with trained tokens.
    const records = energyLogIn(path.join(folder, 'home'));
    const trainedIn = reportOf(records.filter((record) => record.tokens! > 0));
    expect(totals.tokens).toBe(reportOf(records).tokens);
    expect(totals.tokens).toBeGreaterThan(0);
    expect(drawnWh(totals)).toBeGreaterThanOrEqual(trainedIn.totalWh - 1e-9);
    expect(drawnWh(totals)).toBeLessThanOrEqual(reportOf(records).totalWh + 1e-9);
    // site.yaml specifies 150 W.
    expect(drawnWh(totals)).toBeCloseTo((150 * totals.coveredS) / 3600, 6);
    // Run totals: energy is estimated for the lab island, the coordinator, and the data lost with the killed process.
    expect(energy).toMatchObject({ islands: 2, withBooks: 1, withEmbodied: 1 });
    expect(energy.estimatedWh).toBeGreaterThan(0);
    expect(energy.parts.coordinatorWh).toBeGreaterThan(0);
    expect(energy.totalWh).toBeCloseTo(drawnWh(totals) + energy.estimatedWh, 9);
    expect([summary.energyWh, summary.gCO2e]).toEqual([energy.totalWh, energy.attributionalG]);
    expect(summary.energyMethod).toMatch(
      /^self-reported energy logs of 1 of 2 islands; the remaining .*CPU seconds × 10 W/,
    );
    // metrics.jsonl, the report and the model card agree.
    const metrics = of('metrics.jsonl')
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as LiveRecord);
    expect(metrics.findLast((record) => record.kind === 'energy')).toMatchObject({ island: 'attic', totals });
    expect(metrics.filter((record) => record.kind === 'energy-refused')).toEqual([]);
    expect(of('README.md')).toContain('counterfactual (caused by training)');
    expect(of('README.md')).toContain('of embodied emissions for 1 of 2 machines');
    expect(parse(of('README.md').split('---\n')[1]!)).toMatchObject({
      co2_eq_emissions: { emissions: Number(energy.attributionalG.toPrecision(4)) },
    });
  });

  it('obeys an external power limit signal without losing work', async () => {
    const folder = scratch();
    const site = siteFile(folder, 'signals: { port: 0 }\npolicy: { mode: always }\n');
    const file = lightRun(folder, 'dimmed', { islands: 1, stop: { steps: 5_000 } });
    const serving = startWarm(['serve', file, '--port', '0'], folder);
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
    await home.said(/power limit signals at http:\S+/);
    const url = /power limit signals at (http:\S+)/.exec(home.stderr())![1]!;
    await serving.said('attic is ready');
    const status = async (): Promise<Status['islands'][number]> =>
      (JSON.parse((await run(['status', 'dimmed', '--json'], folder)).stdout) as Status).islands[0]!;
    await expect.poll(async () => (await status()).tokens, { interval: 500 }).toBeGreaterThan(0);
    const answer = await fetch(`${url}/v1/limit`, {
      method: 'PUT',
      body: '{"limitW": 0, "from": "The grid operator"}',
    });
    expect(answer.status).toBe(200);
    await home.said('The grid operator allows 0 W');
    await expect.poll(async () => (await status()).status, { interval: 300 }).toBe('away');
    const { tokens, standing } = await status();
    expect(standing.reason).toBe('grid-signal');
    // All trained tokens are merged, and the island takes no further step.
    await expect
      .poll(
        async () =>
          (JSON.parse((await run(['status', 'dimmed', '--json'], folder)).stdout) as { mergedTokens: number })
            .mergedTokens,
        { interval: 300 },
      )
      .toBe(tokens);
    await fetch(`${url}/v1/limit`, { method: 'DELETE' });
    await expect.poll(async () => (await status()).tokens, { interval: 500 }).toBeGreaterThan(tokens);
    for (const each of [home, serving]) each.child.kill('SIGINT');
    await Promise.all([home.done, serving.done]);
  });

  it("follows the run's schedule: waits for a cleaner grid unless the owner resumes it", async () => {
    const folder = scratch();
    const startMs = Math.floor(Date.now() / 3_600_000) * 3_600_000;
    const rows = Array.from({ length: 48 }, (_, hour) => {
      const grams = hour < 3 ? 700 : 50;
      return `${new Date(startMs + hour * 3_600_000).toISOString()},${grams}`;
    });
    writeFileSync(path.join(folder, 'intensity.csv'), `time,gPerKWh\n${rows.join('\n')}\n`);
    const site = siteFile(
      folder,
      'grid: { intensity: { kind: file, path: intensity.csv, value: gPerKWh, unit: g/kWh } }\npolicy: { mode: always }\n',
    );
    const deadline = new Date(startMs + 40 * 3_600_000).toISOString();
    const file = lightRun(folder, 'planned', {
      islands: 1,
      stop: { steps: 100_000, tokens: 5_000_000 },
      energy: { plan: { deadline } },
    });
    const serving = startWarm(['serve', file, '--port', '0'], folder);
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
    const attic = async (): Promise<Status['islands'][number]> =>
      (JSON.parse((await run(['status', 'planned', '--json'], folder)).stdout) as Status).islands[0]!;
    // The island trains until its throughput is known. Then the schedule is computed.
    await home.said("The run's schedule defers training to");
    await expect.poll(async () => (await attic()).status, { interval: 300 }).toBe('away');
    const { standing, tokens } = await attic();
    expect([standing.reason, standing.next!.atS]).toEqual(['planned-later', startMs / 1000 + 3 * 3600]);
    expect(tokens).toBeGreaterThan(0);
    const told = await run(['status', 'planned'], folder);
    expect(told.stdout).toMatch(/plan: 0 of 1 islands train in this hour.* on solar power/);
    expect((await run(['resume', '--for', '1h'], folder)).status).toBe(0);
    await expect.poll(async () => (await attic()).tokens, { interval: 500 }).toBeGreaterThan(tokens);
    for (const each of [home, serving]) each.child.kill('SIGINT');
    await Promise.all([home.done, serving.done]);
  });

  it('stops at its monthly data cap and stays stopped after a restart', async () => {
    const folder = scratch();
    const site = siteFile(folder, 'policy: { mode: always, monthlyDataGB: 0.0001 }\n');
    const file = lightRun(folder, 'metered', { islands: 1, stop: { steps: 5_000 } });
    const serving = startWarm(['serve', file, '--port', '0'], folder);
    const link = /heliotrope join '(https?:[^']+)'/;
    await serving.said(link);
    const url = link.exec(serving.stderr())![1]!;
    const join = () =>
      startWarm(
        ['join', url, '--name', 'attic', '--threads', '1', '--site', site, '--state', path.join(folder, 'attic')],
        folder,
      );
    const used = 'The monthly data budget of 0.0001 GB is used up.';
    const home = join();
    await home.said(used);
    const attic = async (): Promise<Status['islands'][number]> =>
      (JSON.parse((await run(['status', 'metered', '--json'], folder)).stdout) as Status).islands[0]!;
    await expect.poll(async () => (await attic()).standing.reason, { interval: 300 }).toBe('data-budget');
    const { tokens } = await attic();
    home.child.kill('SIGINT');
    await home.done;
    const [data] = readdirSync(path.join(folder, 'home'), { recursive: true, encoding: 'utf8' }).filter((each) =>
      each.endsWith('data.json'),
    );
    const kept = JSON.parse(readFileSync(path.join(folder, 'home', data!), 'utf8')) as { bytes: number };
    expect(kept.bytes).toBeGreaterThan(100_000);
    const again = join();
    await again.said(used);
    await expect.poll(async () => (await attic()).status, { interval: 300 }).toBe('away');
    expect((await attic()).tokens).toBe(tokens);
    for (const each of [again, serving]) each.child.kill('SIGINT');
    await Promise.all([again.done, serving.done]);
  });

  it('rejects an energy plan without a token target', async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'aimless', { energy: { plan: { deadline: '2030-01-01T00:00:00Z' } } });
    const outcome = await runWarm(['serve', file, '--port', '0'], folder);
    expect([outcome.status, outcome.stderr]).toEqual([2, expect.stringContaining('Set stop.tokens')]);
    const wrong = tinyRun(folder, 'wrong', { energy: { plan: { deadline: 'tomorrow' } } });
    const refused = await runWarm(['serve', wrong, '--port', '0'], folder);
    expect([refused.status, refused.stderr]).toEqual([2, expect.stringContaining('energy.plan.deadline')]);
  });

  it('reports an invalid site file with its line number before connecting', async () => {
    const folder = scratch();
    const site = siteFile(folder, 'solar:\n  arrays: [{ peakW: 8, tiltDeg: 30, azimuthDeg: 180 }]\n');
    const outcome = await runWarm(['join', 'http://127.0.0.1:9/join', '--site', site], folder);
    expect([outcome.status, outcome.stderr]).toEqual([2, expect.stringContaining('If you meant 8 kW, write 8000.')]);
    const none = await runWarm(['join', 'http://127.0.0.1:9/join', '--site', 'nowhere.yaml'], folder);
    expect([none.status, none.stderr]).toEqual([2, expect.stringContaining('nowhere.yaml cannot be read (ENOENT)')]);
  });

  it.each([
    [['pause', '--for', '2h', '--until', '18:00'], 'Use only one of them'],
    [['pause', '--until', 'tomorrow'], 'Use HH:MM, such as 18:00'],
    [['drain', '--for', '60d'], 'longer than 31 days'],
  ])('rejects %j with a clear message', async (args, message) => {
    const outcome = await run(args, scratch());
    expect([outcome.status, outcome.stderr]).toEqual([2, expect.stringContaining(message)]);
  });
});
