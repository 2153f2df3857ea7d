import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { IS_SOAK } from '../soak.ts';

const run = promisify(execFile);
const WALK = path.join(import.meta.dirname, 'walk.ts');

/** 614 million parameters, 2.29 GiB. */
const LAYERS = '9';
const MAX_BYTES = 2 ** 30;

describe.runIf(IS_SOAK)('a model too large for a single array, read or write [soak]', () => {
  it.each([
    ['is hashed as a base', 'hash'],
    ['travels as a base from file to file', 'travel'],
    ['is saved in shards and loaded again', 'shards'],
    ['goes into a run’s checkpoint and back', 'checkpoint'],
    ['goes into an island’s checkpoint and back', 'island'],
    ['is hashed in one array', 'wall'],
  ])(
    '%s, and is never in memory as a whole',
    async (_, name) => {
      const { stdout } = await run(process.execPath, [WALK, LAYERS, name]);
      const { parameters, peakBytes } = JSON.parse(stdout) as { parameters: number; peakBytes: number };
      expect(4 * parameters).toBeGreaterThan(2 ** 31);
      // The one large array is never written, so all its pages map to the kernel's zero page.
      expect(peakBytes).toBeLessThan(MAX_BYTES);
    },
    600_000,
  );
});
