/** Compares the defaults that docs/reference/run-file.md states with those of resolved runs. */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { jobOf, LORA, RL, recordsJobOf, tableJobOf } from '../../scripts/generate/example-jobs.ts';
import { isMapping } from '../../src/coordinator/config/defaults/table-defaults.ts';
import { keyLabel } from '../../src/coordinator/config/key-names.ts';

const page = readFileSync(new URL('../../docs/reference/run-file.md', import.meta.url), 'utf8').replaceAll('\n  ', ' ');

/** The keys whose entry ends with one value as the default, such as "Default: `8`.". */
const constants = new Map(
  [...page.matchAll(/^- `([\w.]+)` .* Default: (?:`([^`]+)`|(true|false|[\d.,e-]+))\.$/gm)].map(
    ([, key, quoted, plain]) => [key!, quoted ?? plain!.replaceAll(',', '')],
  ),
);

const leavesOf = (value: unknown, path: readonly string[] = []): (readonly [string, unknown])[] =>
  isMapping(value)
    ? Object.entries(value).flatMap(([key, each]) => leavesOf(each, [...path, key]))
    : [[keyLabel(path.join('.')), value]];

describe('a default that the run file reference states as a constant', () => {
  it('is found for many keys', () => {
    expect(constants.size).toBeGreaterThan(40);
    expect(constants.get('inner.minLrRatio')).toBe('0.05');
  });

  it.each([
    ['a new model', jobOf({})],
    ['a new model without a step limit', jobOf({ stop: { steps: 'endless' } })],
    ['a full fine-tune', jobOf({ model: { base: 'base' } })],
    ['a fine-tune on conversations', recordsJobOf('conversations', [[1_000, 300]])],
    ['DPO', recordsJobOf('pairs', [[1_000, 300]])],
    ['reinforcement learning', jobOf({ ...LORA, ...RL })],
    ['images', jobOf({ data: { images: 'images' } })],
    ['a small table', tableJobOf(100, 'classification')],
    ['a large table', tableJobOf(50_000, 'regression')],
  ])('holds for %s', (_, job) => {
    const differing = leavesOf(job).filter(([key, value]) => {
      const stated = constants.get(key);
      if (stated === undefined || value === undefined) return false;
      return typeof value === 'number' ? value !== Number(stated) : String(value) !== stated;
    });
    expect(differing).toEqual([]);
  });
});
