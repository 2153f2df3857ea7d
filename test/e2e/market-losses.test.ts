import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Receipt } from '../../src/exchange/protocol/receipts.ts';
import { MergedTokens } from '../../src/market/agents/tenant/settlement.ts';
import type { ParticipantView } from '../../src/market/server/schema.ts';
import { answersOf, httpDevice } from '../services/http-device.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { IS_SOAK } from '../soak.ts';
import { run, tinyRun } from './command.ts';
import { ALWAYS, openedMarket, sumOf, type Trained } from './on-market.ts';

slowDownSteps();

/** Site file of a home where it is now solar noon, with a grid meter. */
const sunnySite = (meter: string): string => `name: cellar
location: { latitudeDeg: 0, longitudeDeg: ${15 * (12 - new Date().getUTCHours())}, timeZone: UTC }
solar: { arrays: [{ peakW: 8000, tiltDeg: 10, azimuthDeg: 180 }] }
meters: [{ template: homewizard-p1, host: "${meter}" }]
policy: { mode: sun, startDelayS: 0, stopDelayS: 0, minOnMinutes: 0, minOffMinutes: 0, importToleranceWh: 0 }
`;

it.runIf(IS_SOAK)(
  '[soak] a home that loses solar power withdraws, a killed one is replaced, and both are paid for all merged work',
  async () => {
    const { folder, homeOf, mine, provide, operate, fund, train } = await openedMarket(['--heartbeat-timeout', '15s']);
    const power = { total_power_import_kwh: 1, total_power_export_kwh: 1, active_power_w: -3_000 };
    const meter = await httpDevice((asked) => answersOf({ '/api/v1/data': power })(asked));
    onTestFinished(() => meter.stop());
    mkdirSync(path.join(homeOf('cellar'), 'site'), { recursive: true });
    writeFileSync(path.join(homeOf('cellar'), 'site/site.yaml'), sunnySite(meter.host));
    const [, barn] = await Promise.all([
      provide('attic', '--name', 'attic', ...ALWAYS),
      provide('barn', '--name', 'barn', ...ALWAYS),
      provide('cellar', '--grace-period', '3s'),
    ]);
    await fund('tenant', '5');
    const file = tinyRun(folder, 'lossy', {
      islands: 3,
      stop: { steps: 1_000_000 },
      outer: { innerSteps: 10, quorum: 1 },
    });
    const tenant = train('tenant', file, '--budget', '2');
    const leaseOf = async (who: string) => (await mine(who)).leases[0];
    const within = { interval: 1_000 };
    for (const who of ['attic', 'barn', 'cellar'])
      await expect.poll(async () => (await leaseOf(who))?.tokens, within).toBeGreaterThan(0);

    power.active_power_w = 500;
    await expect.poll(async () => (await leaseOf('cellar'))?.standing.reason, within).toBe('reclaimed');
    barn.child.kill('SIGKILL');
    await expect.poll(async () => (await leaseOf('barn'))?.standing.reason, within).toBe('provider-silent');
    // The island has receipts that were not yet billed. The provider is paid for them when it returns.
    const lease = (await leaseOf('barn'))!;
    const own = accountIn(path.join(homeOf('barn'), 'leases'));
    expect(own).toBeGreaterThan(lease.tokens);
    await provide('barn');
    const again = async () => (await mine('barn')).leases.find(({ id }) => id === lease.id)?.tokens;
    // After two minutes the tenant adds any receipt that did not reach the island. The exact total is checked below.
    await expect.poll(again, within).toBeGreaterThanOrEqual(own);
    tenant.child.kill('SIGINT');
    const { stdout } = await tenant.done;
    const { rented, tokens } = JSON.parse(stdout) as Trained;

    // The market agrees with the host's signed receipts, and all balances are correct.
    const receipts = JSON.parse((await run(['receipts', 'lossy', '--json'], folder)).stdout) as readonly Receipt[];
    expect(rented.tokens).toBe(tokensIn(receipts));
    // No receipt covers work since the last merge, which is at most two rounds of one island.
    expect(tokens - rented.tokens).toBeLessThan(2 * 3 * 10 * 256);
    const homes = await Promise.all(['attic', 'barn', 'cellar'].map(mine));
    const due = sumOf(homes.map(({ funds, payments }) => funds.availableMicro + sumOf(payments.map(pendingMicro))));
    expect(due).toBe(rented.billedMicro);
    expect((await operate('ledger', 'verify', '--operator')).stdout).toContain('the balances sum to 0');
  },
);

/** Returns the tokens for which an island holds receipts signed by the host. */
function accountIn(folder: string): number {
  const file = readdirSync(folder, { recursive: true, encoding: 'utf8' }).find((name) =>
    name.endsWith('receipts.jsonl'),
  )!;
  const receipts = readFileSync(path.join(folder, file), 'utf8')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as Receipt);
  return tokensIn(receipts);
}

function tokensIn(receipts: readonly Receipt[]): number {
  const merged = new MergedTokens();
  merged.take(receipts);
  return merged.of([...new Set(receipts.map(({ key }) => key))]);
}

/** The amount that the tenant can still dispute. */
const pendingMicro = ({ coveredMicro, standing }: ParticipantView['payments'][number]): number =>
  standing.state === 'pending' ? coveredMicro : 0;
