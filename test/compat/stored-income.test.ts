import { expect, it } from 'vitest';
import { isIncome, type StatementLine } from '../../src/market/core/ledger/statement.ts';
import { unpack } from './release-data.ts';
import { RELEASES } from './releases.ts';

/** The descriptions that these releases gave a provider's income and fees are the independent source. */
it.each(RELEASES.filter(({ hasServices }) => hasServices))(
  'finds the income in a statement of $version by transfer ID',
  ({ commit }) => {
    const { statements } = JSON.parse(unpack(commit).text('expected.json'));
    const lines: StatementLine[] = [...statements.provider, ...statements.tenant];
    const described = lines.filter(({ what, amountMicro }) =>
      amountMicro > 0 ? /^(work|hours) of /.test(what) : what.startsWith("the market's share of "),
    );
    expect(described.length).toBeGreaterThan(0);
    expect(lines.filter(isIncome)).toEqual(described);
  },
);
