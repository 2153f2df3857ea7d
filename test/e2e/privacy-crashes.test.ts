import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, expect, it } from 'vitest';
import { installDpAccounting } from '../../scripts/install/dp-accounting.mjs';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import type { NoisySteps } from '../../src/exchange/privacy/differential/sampled-gaussian.ts';
import type { Spending } from '../../src/exchange/privacy/ledger/spending.ts';
import { seededRandom } from '../../src/util/random.ts';
import { IS_SOAK, ONE_SEED } from '../soak.ts';
import { run, runWarm, scratch, startWarm, type WarmCommand } from './command.ts';

const ROWS = { small: 150, medium: 1_200, large: 9_000 };
type Site = keyof typeof ROWS;
const SITES = Object.keys(ROWS) as Site[];
const BATCH = 32;
const INNER_STEPS = 10;

const running: WarmCommand[] = [];
afterAll(() => {
  for (const { child } of running) child.kill('SIGKILL');
});

/** ε at δ 1e-5 by the PLD accountant of Google's dp-accounting, for each list of steps. */
function referenceEpsilons(sites: readonly (readonly NoisySteps[])[]): readonly number[] {
  const script = `
import json, sys
import dp_accounting as dp
def epsilon(groups):
    accountant = dp.pld.PLDAccountant(value_discretization_interval=1e-3)
    for g in groups:
        accountant.compose(dp.PoissonSampledDpEvent(g["rate"], dp.GaussianDpEvent(g["noise"])), g["steps"])
    return accountant.get_epsilon(1e-5)
print(json.dumps([epsilon(groups) for groups in json.load(sys.stdin)]))`;
  const input = JSON.stringify(sites);
  return JSON.parse(execFileSync(installDpAccounting(), ['-c', script], { input, encoding: 'utf8' })) as number[];
}

/** A table sorted by its target, in which one row in eight is ill. */
function table(rows: number, seed: number): string {
  const random = seededRandom(seed);
  const lines = Array.from({ length: rows }, (_, i) => {
    const isIll = i < rows / 8;
    return `${(random.normal() + (isIll ? 2 : 0)).toFixed(3)},${random.normal().toFixed(3)},${isIll ? 'ill' : 'well'}`;
  });
  return `x,y,outcome\n${lines.join('\n')}\n`;
}

const linesOf = <T>(file: string): T[] =>
  (existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : []).map((line) => JSON.parse(line) as T);

interface Sent {
  readonly sent: { readonly kind: string; readonly version: number; readonly round: number; readonly steps: number };
}

/**
 * The steps that one process released, counted without the ledger: the uploads in its part of the audit log, at the
 * noise that it printed. It prints a plan when it starts, and whenever it must repeat steps of the run.
 */
function releasedBy(log: string, audit: readonly Sent[], runSteps: number): readonly NoisySteps[] {
  const plans = [...log.matchAll(/after (\d+) steps; noise multiplier ([\d.]+), .* of the (\d+) examples/g)].map(
    ([, steps, noise, examples]) => ({
      from: runSteps - Number(steps),
      noise: Number(noise),
      rate: BATCH / Number(examples),
      steps: 0,
    }),
  );
  const uploads = audit.map(({ sent }) => sent).filter(({ kind }) => kind === 'contribution');
  let [plan, previous] = [0, -1];
  for (const attempts of Map.groupBy(uploads, ({ round }) => round).values()) {
    const { version } = attempts[0]!;
    if (version <= previous && plans[plan + 1]?.from === version * INNER_STEPS) plan++;
    previous = version;
    const steps = Math.max(...attempts.map((attempt) => attempt.steps));
    if (steps > 0) plans[plan]!.steps += steps;
  }
  return plans.filter(({ steps }) => steps > 0);
}

async function throughCrashes(seed: number, crashes: number, steps: number): Promise<void> {
  const random = seededRandom(seed);
  const folder = scratch();
  const at = (...names: string[]): string => path.join(folder, ...names);
  writeFileSync(at('example.csv'), table(24, 0));
  for (const site of SITES) writeFileSync(at(`${site}.csv`), table(ROWS[site], ROWS[site]));
  const job = {
    data: { table: './example.csv', target: 'outcome', private: true },
    model: { architecture: 'mlp', hidden: [8] },
    islands: 3,
    batchSize: BATCH,
    stop: { steps },
    inner: { differentialPrivacy: { epsilon: 4 } },
    outer: { strategy: 'fedavg', innerSteps: INNER_STEPS, secureAggregation: { minSites: 3 } },
  };
  writeFileSync(at('study.yaml'), JSON.stringify(job));
  const launch = (...args: string[]): WarmCommand => running[running.push(startWarm(args, folder)) - 1]!;
  const serve = (...args: string[]): WarmCommand =>
    launch('serve', ...args, '--host', '127.0.0.1', '--no-lan', '--json');
  let host = serve('study.yaml', '--port', '0');
  await host.said(/heliotrope join '/);
  const link = /heliotrope join '(http[^']+)'/.exec(host.stderr())![1]!;

  const own = (site: Site): string[] => ['--data', `${site}.csv`, '--state', site];
  const { stdout: review } = await runWarm(['site', 'review', link, '--name', 'small-0', ...own('small')], folder);
  const warning = /WARNING +(outside the privacy budget.*validation loss.*)/.exec(review)![1]!;
  expect(review).not.toMatch(/noise +none/);
  for (const site of SITES) {
    copyFileSync(at('contract.json'), at(`${site}.json`));
    await run(['site', 'approve', `${site}.json`, '--state', site], folder);
  }
  const processes = new Map(SITES.map((site) => [site, [] as { process: WarmCommand; firstLine: number }[]]));
  const auditOf = (site: Site): Sent[] => linesOf<Sent>(at(site, 'audit.jsonl'));
  const join = (site: Site): void => {
    const before = processes.get(site)!;
    // A site returns under another name.
    const named = ['--name', `${site}-${before.length}`, '--contract', `${site}.json`];
    const firstLine = auditOf(site).length;
    before.push({ process: launch('join', link, ...named, ...own(site), '--threads', '1'), firstLine });
  };
  SITES.forEach(join);

  const merges = (): number =>
    linesOf<{ kind: string }>(at('runs/study/metrics.jsonl')).filter(({ kind }) => kind === 'merge').length;
  const hostCrash = random.integer(crashes);
  for (let crash = 0; crash < crashes; crash++) {
    const after = merges() + random.integer(2);
    await expect.poll(merges, { timeout: 200_000, interval: 10 }).toBeGreaterThan(after);
    await sleep(random.integer(100));
    const site = SITES[random.integer(SITES.length)]!;
    const victim = crash === hostCrash ? host : processes.get(site)!.at(-1)!.process;
    victim.child.kill('SIGKILL');
    await victim.done;
    if (crash === hostCrash) host = serve('--resume', 'study', '--port', new URL(link).port);
    else join(site);
  }

  const { status, stdout, stderr } = await host.done;
  expect(status, stderr).toBe(0);
  const summary = JSON.parse(stdout) as Summary;
  expect(summary).toMatchObject({ status: 'finished', steps });
  const released: (readonly NoisySteps[])[] = [];
  for (const [site, all] of processes) {
    const last = await all.at(-1)!.process.done;
    expect(last.status, last.stderr).toBe(0);
    expect(last.stderr).toContain(warning);
    const audit = auditOf(site);
    released.push(
      all.flatMap(({ process, firstLine }, i) =>
        releasedBy(process.stderr(), audit.slice(firstLine, all[i + 1]?.firstLine), steps),
      ),
    );
  }
  const reference = referenceEpsilons(released);
  for (const [i, site] of SITES.entries()) {
    const shown = await run(['site', 'budget', '--data', `${site}.csv`, '--json'], folder);
    const [{ epsilon, runs }] = (JSON.parse(shown.stdout) as { dataSets: [Spending] }).dataSets;
    const uploaded = released[i]!.reduce((sum, each) => sum + each.steps, 0);
    console.info(
      `${site}: ${uploaded} steps uploaded, ${runs[0]!.steps} recorded; ε ${epsilon}, reference ${reference[i]}`,
    );
    // After a crash, the host may ask a site for its update before the end of the round.
    expect(uploaded).toBeGreaterThanOrEqual(steps - crashes * INNER_STEPS);
    expect(runs[0]!.steps).toBeGreaterThanOrEqual(uploaded);
    // A crash costs a site at most one round.
    expect(runs[0]!.steps).toBeLessThanOrEqual(steps + crashes * INNER_STEPS);
    // Both accountants are upper bounds, which differ by their discretization.
    expect(epsilon).toBeGreaterThan(0.999 * reference[i]!);
    expect(epsilon).toBeLessThanOrEqual(4);
    expect(summary.examplePrivacy!.epsilon).toBeGreaterThan(0.999 * reference[i]!);
  }
  expect(summary.examplePrivacy!.epsilon).toBeLessThanOrEqual(4);
}

const seed = Number(ONE_SEED ?? 1);

it('ε holds when a site and the host of a masked DP-SGD run are killed', { timeout: 600_000 }, () =>
  throughCrashes(seed, 2, 200),
);

it.runIf(IS_SOAK)('ε holds through five crashes [soak]', { timeout: 1_200_000 }, () =>
  throughCrashes(seed + 1, 5, 400),
);
