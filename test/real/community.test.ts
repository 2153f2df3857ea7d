import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { IDLE_CAUSES } from '../../bench/community/activity.ts';
import { canRunCommunity, community } from '../../bench/community/index.ts';

// Merged steps, idle time and costs depend on the machine's speed, so only the benchmark checks their targets.
it.runIf(canRunCommunity())(
  'tenants behind NAT submit at night, and homes finish every job through kills and restarts',
  { timeout: 60 * 60_000 },
  async () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-figures-'));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    const json = path.join(folder, 'community.json');
    expect(await community({ short: true, json, only: ['week'], data: undefined, seed: 1 })).toBe(true);
    expect(JSON.parse(readFileSync(json, 'utf8')).figures).toMatchObject([
      { id: 'community.finished', value: 100, met: true },
      { id: 'community.lost', value: 0 },
      { id: 'community.merged' },
      { id: 'community.coverage', met: true },
      { id: 'community.idle' },
      ...Object.keys(IDLE_CAUSES).map((cause) => ({ id: `community.idle.${cause}` })),
      { id: 'community.idle.with-start-up' },
      { id: 'community.quote-error' },
      { id: 'community.quote-range' },
      { id: 'community.quote-range.width' },
      { id: 'community.mishandled', value: 0 },
      { id: 'community.loop-delay' },
    ]);
  },
);
