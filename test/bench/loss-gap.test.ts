import { expect, it } from 'vitest';
import { lossGap } from '../../bench/chaos/loss-gap.ts';

it.each([
  [2.01, 1_010, true, undefined],
  [2.1, 990, false, undefined],
  [1.95, 1_180, null, 'not comparable: 18 % more merged tokens than the baseline'],
  [2.1, 1_180, false, 'despite 18 % more merged tokens than the baseline'],
  [2.1, 700, null, 'not comparable: 30 % fewer merged tokens than the baseline'],
  [2, 700, true, 'despite 30 % fewer merged tokens than the baseline'],
])('judges a loss of %d after %d tokens against 2 after 1,000', (loss, mergedTokens, isMet, caveat) => {
  expect(lossGap({ loss, mergedTokens }, { loss: 2, mergedTokens: 1_000 })).toEqual({
    percent: expect.closeTo(50 * (loss - 2), 9),
    isMet,
    caveat,
  });
});
