import { describe, expect, it } from 'vitest';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import { STRATEGIES } from '../../../src/exchange/outer/strategies.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { SHAPE, settingsFor, World } from '../world.ts';

describe('a round without scored tokens, because all were prompts or every step was skipped', () => {
  it.each(Object.keys(STRATEGIES) as (keyof typeof STRATEGIES)[])('does not stop a run by %s', (strategy) => {
    const w = new World({
      settings: settingsFor(STRATEGIES[strategy](SHAPE)),
      islands: 3,
      random: seededRandom(1),
      stepMs: () => 100,
      stepTokens: (step) => (step <= 25 ? 0 : 64),
    }).run();
    expect(w.end?.status).toBe('finished');
    const merges = w.records.filter((r): r is RunRecord & { kind: 'merge' } => r.kind === 'merge');
    expect(merges.length).toBeGreaterThan(0);
  });
});
