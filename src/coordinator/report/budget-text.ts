import type { Cap } from '../../exchange/privacy/ledger/entries.ts';
import type { RunSpending, Spending } from '../../exchange/privacy/ledger/spending.ts';
import { epsilonText } from '../../exchange/privacy/ledger/totals.ts';
import { count } from '../../util/format.ts';

export const capText = ({ epsilon, delta }: Cap): string => `ε ${epsilon} per row at δ ${delta}`;

/** A data set's total privacy loss, in one clause. */
export function totalText({ epsilon, delta, runs }: Spending): string {
  const plain = runs.filter(({ isUnprotected }) => isUnprotected).length;
  const total = `ε ${epsilonText(epsilon)} per row at δ ${delta}`;
  return plain === 0 ? total : `NOT BOUNDED, because of ${count(plain, 'run')} without noise; with noise, ${total}`;
}

export function spendingLines(spending: Spending): readonly string[] {
  const { caps, runs, earlierEpsilon } = spending;
  return [
    `  total  ${totalText(spending)}`,
    `  cap    ${caps.length === 0 ? 'none' : caps.map(capText).join(', and ')}`,
    ...(earlierEpsilon === 0 ? [] : [`  before version 0.4.0: queries with ε ${epsilonText(earlierEpsilon)}`]),
    ...runs.map((run) => `  ${new Date(1000 * run.atS).toISOString().slice(0, 10)}  ${run.run}: ${runText(run)}`),
  ];
}

function runText({ epsilon, steps, rounds, answers, siteEpsilon, isUnprotected }: RunSpending): string {
  const noisy = [
    ...(steps === 0 ? [] : [count(steps, 'DP-SGD step')]),
    ...(siteEpsilon === null ? [] : [`${count(rounds, 'round')} (ε ${epsilonText(siteEpsilon)} for the whole site)`]),
    ...(answers === 0 ? [] : [count(answers, 'answer')]),
  ];
  return [
    ...(noisy.length === 0 ? [] : [`ε ${epsilonText(epsilon)} for ${noisy.join(' and ')}`]),
    ...(isUnprotected ? ['no noise'] : []),
  ].join('; ');
}
