import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { expect, it, onTestFinished } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import type { Findings } from '../../src/coordinator/run/verification/findings-file.ts';
import type { RentalSummary } from '../../src/market/agents/tenant/tenant.ts';
import type { ParticipantView } from '../../src/market/server/schema.ts';
import { IS_SOAK } from '../soak.ts';
import { run, SOURCE_CLI, scratch, start, tinyRun } from './command.ts';

const CHEAT = pathToFileURL(path.join(import.meta.dirname, 'cheating-trainer.ts')).href;

/** Each participant is a separate process. One provider runs a modified program. */
it.runIf(IS_SOAK)(
  '[soak] an island that trains on other data is detected and not paid, and the ledger balances',
  async () => {
    const folder = scratch();
    const at = (who: string) => ({ HELIOTROPE_HOME: path.join(folder, who) });
    const books = ['--runs', path.join(folder, 'market')];
    const market = start(['market', 'serve', '--port', '0', ...books], folder);
    onTestFinished(() => void market.child.kill('SIGKILL'));
    await market.said(/--market '/);
    const url = /--market '([^']+)'/.exec(market.stderr())![1]!;
    const mineOf = async (who: string): Promise<ParticipantView> =>
      JSON.parse(
        (await run(['market', 'status', '--market', url, '--json'], folder, at(who))).stdout,
      ) as ParticipantView;

    const site = ['--yes', '--pv-peak', 'none', '--lat', '48', '--lon', '8', '--mode', 'always', '--threads', '1'];
    const provide = (name: string, more: NodeJS.ProcessEnv = {}) => {
      const words = ['provide', '--market', url, '--price', '1', '--grace-period', '1s', '--name', name, ...site];
      const provider = start(words, folder, { ...at(name), ...more });
      onTestFinished(() => void provider.child.kill('SIGKILL'));
      return provider.said('offered as');
    };
    await Promise.all([
      provide('honest'),
      provide('cheat', { NODE_OPTIONS: `--import ${CHEAT}`, TEST_CLI: SOURCE_CLI }),
    ]);

    const tenant = (await mineOf('tenant')).key;
    expect((await run(['ledger', 'top-up', `funds:${tenant}`, '5', ...books], folder)).status).toBe(0);
    const file = tinyRun(folder, 'rented', { islands: 2, stop: { steps: 200 } });
    const words = ['train', file, '--on', 'market', '--budget', '2', '--port', '0', '--json', '--market', url];
    const trained = await run(words, folder, at('tenant'));
    expect(trained, trained.stderr).toMatchObject({ status: 0 });
    const { rented, checks, ...summary } = JSON.parse(trained.stdout) as Summary & {
      readonly rented: RentalSummary;
      readonly checks: Findings;
    };

    expect(summary).toMatchObject({
      steps: 200,
      rollbacks: [{ reason: expect.stringContaining('the work of cheat') }],
    });
    expect(trained.stderr).toContain('the run returns from step');

    // Work that was merged before the detection is withheld.
    await expect.poll(async () => (await mineOf('cheat')).payments.length).toBeGreaterThan(0);
    const [honest, cheat] = [await mineOf('honest'), await mineOf('cheat')];
    const findings = Object.values(checks.islands);
    expect(findings.find(({ island }) => island.startsWith('honest'))).toMatchObject({ refuted: null });
    expect(findings.find(({ island }) => island.startsWith('cheat'))?.refuted).toMatch(/gradient differs/);
    // The lease was closed with the evidence attached. Its payments are held until the dispute is resolved.
    expect(cheat.leases[0]!.standing.reason).toBe('false-work');
    expect(cheat.funds.availableMicro).toBe(0);
    for (const { objection } of cheat.payments)
      expect(objection).toMatchObject({
        check: 'computed-again',
        evidence: expect.stringContaining('signed commitment'),
      });
    expect(honest.funds.availableMicro).toBe(honest.leases[0]!.billedMicro);
    expect(honest.funds.availableMicro).toBeGreaterThan(0);
    expect(honest.leases[0]).toMatchObject({ verification: { method: 'steps', pending: 0 }, pendingMicro: 0 });
    const heldMicro = cheat.payments.reduce((sum, { coveredMicro }) => sum + coveredMicro, 0);
    expect((await mineOf('tenant')).funds.availableMicro).toBe(5e6 - honest.funds.availableMicro - heldMicro);
    expect(rented.leases.length).toBe(2);
    const verified = await run(['ledger', 'verify', '--operator', ...books], folder);
    expect(verified.stdout).toContain('the balances sum to 0');
  },
);
