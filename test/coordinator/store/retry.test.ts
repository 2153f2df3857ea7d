import { expect, it } from 'vitest';
import { DEFAULT_RETRY, withRetries } from '../../../src/coordinator/store/retry.ts';

const away = async (): Promise<never> => {
  throw new Error('away');
};

it('retries end as soon as isWorthIt returns false', async () => {
  const said: string[] = [];
  const waits: number[] = [];
  const policy = {
    ...DEFAULT_RETRY,
    forMs: 86_400_000,
    sayAfterMs: 1,
    say: (sentence: string) => said.push(sentence),
    isWorthIt: (waitedMs: number) => waits.push(waitedMs) < 3,
  };
  await expect(withRetries('The database', policy, away, () => 'away')).rejects.toThrow('away');
  expect(waits).toHaveLength(3);
  expect(said).toEqual([expect.stringMatching(/^The database has not answered for .*; waiting up to 24 h\.$/)]);
});
