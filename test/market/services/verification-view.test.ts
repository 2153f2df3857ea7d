import path from 'node:path';
import { expect, it } from 'vitest';
import { storedJobOf, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { verificationLines, verificationReader } from '../../../src/coordinator/run/market/verification-summary.ts';
import { writeFindings } from '../../../src/coordinator/run/verification/findings-file.ts';
import { writeFileAtomic } from '../../../src/util/files.ts';
import { apiOver, newRuns, writeRun } from '../../host/api/fixtures.ts';
import { keyOf, WANTS } from '../world.ts';
import { rentFor } from './rented-run.ts';

async function storedRun() {
  const runs = newRuns();
  await writeRun(runs, 'sun', { stored: true, summary: false });
  const ask = async () => (await apiOver(runs).as('viewer')('/v1/runs/sun/verification')).json();
  return { runs, folder: path.join(runs, 'sun'), ask };
}

it('gives the result of each rented island, and nothing for a run that rents none', async () => {
  const { folder, ask } = await storedRun();
  expect([await ask(), [...verificationLines(folder)]]).toEqual([null, []]);
  const passed = { stood: 40, tokens: 400, refuted: null };
  const islands = {
    [keyOf('A')]: { ...passed, island: 'attic', method: 'steps', payableTokens: 7, forfeitedTokens: 2_000, pending: 3 },
    [keyOf('B')]: { ...passed, island: 'barn', stood: 1 },
    [keyOf('C')]: { ...passed, island: 'cellar', stood: 0, method: 'none' },
    [keyOf('D')]: { ...passed, island: 'den', method: 'steps', refuted: 'False work.' },
  } as const;
  writeFindings(folder, { basis: '', handedInTokens: 100_000, repeatedTokens: 1_200, islands });
  expect([...verificationLines(folder)]).toEqual([
    'verified by recomputing a random sample, 1.2 % of the uploaded work',
    '  attic  verified by steps: 40 checks passed, 3 pending, 2,000 tokens forfeited for unanswered challenges',
    '  barn  verified by rounds: 1 check passed',
    '  cellar  not verified: its version of Heliotrope has no step checks, or the run file has changed',
    '  den  failed verification; its held work is not paid. False work.',
  ]);
  expect(await ask()).toMatchObject({
    whyNot: null,
    islands: [{ method: 'steps', pending: 3 }, { method: 'rounds' }, { method: 'none' }, { refuted: 'False work.' }],
  });
  const resultOf = verificationReader(folder, WANTS)();
  expect([resultOf(keyOf('A'))?.payableTokens, resultOf(keyOf('E'))]).toEqual([7, undefined]);
});

it('says why a run is not verified', async () => {
  const { runs, folder, ask } = await storedRun();
  rentFor(runs, 'sun');
  const job = storedJobOf(folder);
  writeFileAtomic(path.join(folder, 'run.yaml'), writeRunFile({ ...job, data: { ...job.data, private: true } }));
  expect(await ask()).toEqual({ whyNot: 'the data are private', islands: [] });
  expect([...verificationLines(folder)]).toEqual(['the work of rented islands is not verified: the data are private']);
  expect(verificationReader(folder, WANTS)()(keyOf('A'))).toMatchObject({ method: 'none' });
});
