import { describe, expect, it } from 'vitest';
import { checkOut, RELEASES, ROOT } from '../compat/releases.ts';
import { served } from '../coordinator/rl/served-run.ts';
import { PYTHON } from '../pytorch/python.ts';

/** Reinforcement learning through `serve` and `join`, with released hosts and islands. */

describe('a reinforcement learning run', { timeout: 600_000 }, () => {
  it('tells an island of release 0.2.0 why it cannot join, and finishes without it', async () => {
    const { host, join, summary } = await served(2, PYTHON);
    await expect(join(checkOut('6f310474'), 'old').succeeds()).rejects.toThrow(
      /HELIO-4006 .*uses reinforcement learning.*the version that the host has/s,
    );
    await Promise.all([host, join(ROOT, 'a'), join(ROOT, 'b')].map((each) => each.succeeds()));
    expect(summary().islandDetails.map(({ island }) => island)).toEqual(['a', 'b']);
  });
});

describe.each(RELEASES.filter(({ hasFeatureData }) => hasFeatureData))('$commit', ({ commit }) => {
  it.each(['released', 'current'])('generates and learns when the host is the %s one', async (version) => {
    const [ofHost, other] = version === 'released' ? [checkOut(commit), ROOT] : [ROOT, checkOut(commit)];
    const { host, join, summary } = await served(30, undefined, ofHost);
    const islands = ['learner', 'rollout'].map((role) => join(other, role, '--role', role));
    await Promise.all([host, ...islands].map((each) => each.succeeds()));
    expect(summary().rl).toMatchObject({
      heldOutReward: { before: 0, after: 1 },
      groups: { accepted: 120, rejected: 0 },
    });
  });
});
