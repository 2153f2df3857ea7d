import { expect, it } from 'vitest';
import { ROOT } from '../compat/releases.ts';
import { served } from '../coordinator/rl/served-run.ts';
import { forkedPython, PYTHON } from './python.ts';

it.skipIf(PYTHON === undefined)('an RL run learns with both roles on PyTorch, and rejects no rollout', async () => {
  const { host, join, summary } = await served(30, forkedPython());
  const islands = ['learner', 'rollout'].map((role) =>
    join(ROOT, role, '--role', role, '--engine', 'pytorch', '--device', 'cpu'),
  );
  await Promise.all([host, ...islands].map((each) => each.succeeds()));
  for (const { stderr } of islands) expect(stderr).toContain('training with PyTorch');
  expect(summary().rl).toMatchObject({
    heldOutReward: { before: 0, after: 1 },
    groups: { accepted: 120, rejected: 0 },
  });
});
