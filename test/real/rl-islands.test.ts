import { describe, expect, it } from 'vitest';
import { checkOut, ROOT } from '../compat/releases.ts';
import { PYTHON } from '../pytorch/python.ts';
import { served } from '../rl/served-run.ts';

/** Reinforcement learning through `serve` and `join`, with a released island. */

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
