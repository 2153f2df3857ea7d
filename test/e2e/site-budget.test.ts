import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { contractLines } from '../../src/coordinator/report/contract-text.ts';
import { privacyWarnings } from '../../src/coordinator/report/site-warnings.ts';
import { openLedgerAccess } from '../../src/island/node/federation/ledger-access.ts';
import { PrivacyLedger } from '../../src/island/node/ledger/privacy-ledger.ts';
import { run, scratch } from './command.ts';

const jobOf = (more: string) =>
  resolveJob(parseRunFile(`data: { table: t.csv, target: t, private: true }\nislands: 3\n${more}`, 'run.yaml'), 'run');

function newSite() {
  const folder = scratch();
  writeFileSync(path.join(folder, 'north.csv'), 'dose,outcome\n6.1,ill\n3.4,well\n7.8,ill\n');
  writeFileSync(path.join(folder, 'copy.csv'), 'outcome;dose\nill;7.8\nwell;3.4\nill;6.1\n');
  writeFileSync(path.join(folder, 'south.csv'), 'dose,outcome\n2.5,well\n5.2,ill\n4.7,well\n');
  const environment = { HELIOTROPE_HOME: path.join(folder, 'home') };
  return {
    folder,
    budget: (...args: string[]) => run(['site', 'budget', ...args], folder),
    ledgerOf: async (file: string) =>
      new PrivacyLedger(await openLedgerAccess([path.join(folder, file)], 'key', undefined, environment)),
  };
}

it('`site budget` shows the total of a data set and its copies, and sets and lifts its cap', async () => {
  const { budget, ledgerOf } = newSite();
  const rule = { epsilon: 8, delta: 1e-5, noise: 2 };
  const spend = async (file: string, name: string) => (await ledgerOf(file)).spendRound(name, rule, 1);
  expect((await budget()).stdout).toContain('Nothing has been released.');
  // For one row, a round at noise 2 is a Gaussian mechanism at noise 1, with ε 4.73. Two cost 7.08.
  await spend('north.csv', 'first');
  expect((await budget('--data', 'north.csv', '--cap', '6')).stdout).toMatch(
    /total +ε 4\.73 per row.*cap +ε 6 per row.*first: ε 4\.73 for 1 round/s,
  );
  await expect(spend('copy.csv', 'second')).rejects.toThrow(/above its cap of ε 6\./);
  expect((await ledgerOf('south.csv')).isCapped).toBe(false);

  expect((await budget('--data', 'copy.csv', '--no-cap')).stdout).toMatch(/cap +none/);
  await spend('north.csv', 'second');
  expect((await budget('--cap', '1')).stdout).toMatch(/Cap on every data set: ε 1 .*total +ε 7\.08/s);
  await expect(spend('south.csv', 'second')).rejects.toThrow(/above its cap of ε 1\./);
});

it.each([
  [['--cap', 'abc'], /must be a number from 0/],
  [['--cap', '-1'], /must be a number from 0/],
  [['--cap', '2', '--delta', '0'], /must be a number from 1e-15/],
  [['--cap', '2', '--data', 'north.csv', '--data', 'nort.csv'], /--data nort\.csv does not exist/],
  [['--state', 'mistyped'], /--state mistyped does not exist/],
])('`site budget` refuses %j, and changes nothing', async (args, message) => {
  const { budget, folder } = newSite();
  expect(await budget(...args)).toMatchObject({ status: 2, stdout: '', stderr: expect.stringMatching(message) });
  expect(['home/privacy', 'mistyped'].filter((name) => existsSync(path.join(folder, name)))).toEqual([]);
});

it('the review of a capped site does not warn of validation scores, which the site withholds', () => {
  const job = jobOf('inner: { differentialPrivacy: { epsilon: 4 } }');
  const terms = { run: 'a', hostKey: 'k', parameters: 99, columns: null, preparation: '', job };
  const warns = (isCapped: boolean): boolean =>
    contractLines(terms, isCapped).some((line) => /^WARNING.*validation loss/.test(line));
  expect([warns(false), warns(true)]).toEqual([true, false]);
});

it('a site is told of metrics and example counts in exactly the runs that send them', () => {
  const told = (more: string, site = {}): string => privacyWarnings(jobOf(more), site).join('\n');
  const masked = 'outer: { strategy: fedavg, secureAggregation: {} }';
  expect(told(masked)).toMatch(/without noise or masks: .*exact number of training examples/);
  expect(told(masked)).not.toMatch(/without noise or masks: .*confusion matrix/);
  expect(told('outer: { strategy: fedavg, averaging: median }')).toMatch(/confusion matrix and AUC/);
  expect(told(masked, { evaluates: false })).not.toMatch(/confusion|validation/);
  for (const noisy of [
    'inner: { differentialPrivacy: { epsilon: 4 } }',
    'outer: { secureAggregation: {}, differentialPrivacy: { epsilon: 4 } }',
  ]) {
    expect(told(noisy)).toMatch(/^outside the privacy budget.*validation loss/);
    expect(told(noisy)).not.toMatch(/confusion|exact number/);
    expect(told(noisy, { isCapped: true })).not.toMatch(/loss/);
  }
});
