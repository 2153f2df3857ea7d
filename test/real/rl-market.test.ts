import { expect, test } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { ALWAYS, openedMarket, type Trained } from '../e2e/on-market.ts';
import { writeRlRun } from './rl-run.ts';

test('a tiny model learns from rewards on two rented homes, and both roles are paid', {
  timeout: 600_000,
}, async () => {
  const { folder, mine, provide, fund, train } = await openedMarket();
  const homes = ['attic', 'barn'];
  for (const name of homes) await provide(name, '--price', '1', '--grace-period', '1s', '--name', name, ...ALWAYS);
  await fund('tenant', '5');
  writeRlRun(folder, 30, { outer: { downCodec: 'int8' } });

  const { status, stdout, stderr } = await train('tenant', 'rl.yaml', '--budget', '2').done;
  expect(status, stderr).toBe(0);
  const { rl, rented, tokens, islandDetails } = JSON.parse(stdout) as Trained & Summary;
  expect(rl).toMatchObject({ heldOutReward: { before: 0, after: 1 }, groups: { accepted: 120, rejected: 0 } });
  expect(islandDetails.map(({ role }) => role).sort()).toEqual(['learner', 'rollout']);
  // Each token is paid once for its generation and once for its training; held-out completions add to that.
  expect(rented.tokens).toBeGreaterThan(2 * tokens);
  for (const home of homes) expect((await mine(home)).leases[0]!.billedMicro).toBeGreaterThan(0);
});
