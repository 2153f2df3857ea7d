import { expect, it } from 'vitest';
import { isIncome, type StatementLine } from '../../src/market/core/ledger/statement.ts';
import { unpack } from './release-data.ts';

/** The descriptions that these releases gave a provider's income and fees are the independent source. */
it.each(['6f310474', '2deab376', '85a741d3', '006bdc45'])(
  'finds the income in a statement of %s by transfer ID',
  (commit) => {
    const { statements } = JSON.parse(unpack(commit).text('expected.json'));
    const lines: StatementLine[] = [...statements.provider, ...statements.tenant];
    const described = lines.filter(({ what, amountMicro }) =>
      amountMicro > 0 ? /^(work|hours) of /.test(what) : what.startsWith("the market's share of "),
    );
    expect(described.length).toBeGreaterThan(0);
    expect(lines.filter(isIncome)).toEqual(described);
  },
);
