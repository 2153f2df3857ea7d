import { execFile } from 'node:child_process';
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';
import { afterAll, describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import type { LedgerAccess } from '../../src/data/loading/data-access.ts';
import { isSameData } from '../../src/exchange/privacy/ledger/data-sets.ts';
import { identifyData } from '../../src/island/node/ledger/identify-data.ts';
import { LedgerStore } from '../../src/island/node/ledger/ledger-store.ts';
import { openedSumsIn } from '../../src/island/node/ledger/opened-sums.ts';
import { PrivacyLedger } from '../../src/island/node/ledger/privacy-ledger.ts';
import { runFolderIn } from '../../src/island/node/storage/run-state.ts';
import { writeSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { seededRandom } from '../../src/util/random.ts';

const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-ledger-'));
afterAll(() => rmSync(root, { recursive: true }));
const newFolder = (): string => mkdtempSync(path.join(root, 'site-'));

const data = { id: 'patients', paths: ['/patients.csv'], rows: '', columns: '' };
const open = (folder: string, more: Partial<LedgerAccess> = {}): PrivacyLedger =>
  new PrivacyLedger({ folders: [folder], key: 'north', data, ...more });
const jobOf = (text: string) => resolveJob(parseRunFile(text, 'run.yaml'), 'run');
/** Four rounds cost ε 4.73, and five 5.37 (test/e2e/secure-aggregation.test.ts). */
const rule = { epsilon: 5, delta: 1e-5, noise: 2 };

describe('the privacy ledger', () => {
  it('counts the rounds of site-level DP across restarts and keys', () => {
    const folder = newFolder();
    for (const round of [1, 2, 2, 3]) open(folder).spendRound('run', rule, round);
    open(folder, { key: 'other' }).spendRound('run', rule, 1);
    expect(() => open(folder).spendRound('run', rule, 4)).toThrow(/Update 5 would exceed the run's privacy budget/);
    expect(() => open(folder).spendRound('another', rule, 1)).not.toThrow();
  });

  it('tells a site with a new key how many rounds its data were in', () => {
    const folder = newFolder();
    for (const round of [1, 2]) open(folder).spendRound('run', rule, round);
    open(folder, { key: 'other' }).spendRound('run', rule, 1);
    const rounds = ['north', 'other', 'third'].map((key) => open(folder, { key }).otherKeyRounds('run'));
    expect(rounds).toEqual([1, 2, 3]);
  });

  it('tells a review whether DP-SGD fits a cap', () => {
    const job = jobOf(
      '{ data: { table: t.csv, target: t }, stop: { steps: 10 }, inner: { differentialPrivacy: { epsilon: 2 } } }',
    );
    const review = (maxEpsilon: number) => () => open(newFolder(), { maxEpsilon }).check('run', job, 300);
    expect(review(1.9)).toThrow(/costs ε (1\.9\d|2\.00) per row .* above its cap of ε 1\.9\./);
    expect(review(2)).not.toThrow();
  });

  const siteLevel = jobOf(`{ data: { table: t.csv, target: t, private: true }, islands: 3, stop: { steps: 40 },
    outer: { innerSteps: 10, secureAggregation: {}, differentialPrivacy: { epsilon: 5, noiseMultiplier: 2 } } }`);

  it('holds site-level DP to a cap, also if the host asks for more rounds than it announced', () => {
    // One row counts at half the noise: four rounds cost ε 10.73, and five 12.30.
    expect(() => open(newFolder(), { maxEpsilon: 10 }).admit('run', siteLevel)).toThrow(/above its cap of ε 10\./);
    const ledger = open(newFolder(), { maxEpsilon: 11 });
    ledger.admit('run', siteLevel);
    const generous = { ...rule, epsilon: 1_000 };
    for (const round of [1, 2, 3, 4]) ledger.spendRound('run', generous, round);
    expect(() => ledger.spendRound('run', generous, 5)).toThrow(/above its cap of ε 11\./);
    expect(() => ledger.spendRound('run', { ...generous, noise: 1 }, 4)).toThrow(/above its cap/);
  });

  it.each([
    [{ secureAggregation: undefined }, /without outer.secureAggregation/],
    [{ fragments: 3 }, /3 uploads per round/],
    [{ shareMomentumEvery: 1 }, /2 uploads per round/],
  ])('refuses site-level DP with %o, which it could not account for', (change, message) => {
    const job = { ...siteLevel, outer: { ...siteLevel.outer, ...change } };
    expect(() => open(newFolder()).admit('run', job)).toThrow(message);
  });

  it('holds if only the state folder survives', () => {
    const state = newFolder();
    for (const round of [1, 2, 3, 4]) open('', { folders: [newFolder(), state] }).spendRound('run', rule, round);
    expect(() => open('', { folders: [newFolder(), state] }).spendRound('run', rule, 5)).toThrow(/would exceed/);
  });

  it('enforces a cap over runs, also one that is set during a run', async () => {
    const folder = newFolder();
    const steps = { noise: 1, rate: 0.01, steps: 1_000 };
    const first = open(folder).stepsOf('first', rule);
    first.plan(steps);
    await first.spend({ ...steps, steps: 900 });
    const store = new LedgerStore([folder]);
    const cap = (epsilon: number): void =>
      store.locked(() => store.append({ kind: 'cap', data: null, epsilon, delta: 1e-5 }, undefined));
    cap(1);
    await expect(first.spend({ ...steps, steps: 100 })).rejects.toThrow(/above its cap of ε 1\./);
    // 1,000 such steps fit this cap, and 2,000 do not.
    cap(2);
    await first.spend({ ...steps, steps: 100 });
    expect(() => open(folder).stepsOf('second', rule).plan(steps)).toThrow(/above its cap of ε 2\./);
    const plain = jobOf('{ model: { architecture: mlp }, data: { table: t.csv, target: t } }');
    expect(() => open(folder).admit('third', plain)).toThrow(/trains only with differential privacy/);
  });

  it('repeats the noise of an answer after a restart, and refuses a different answer', () => {
    const folder = newFolder();
    const question = jobOf(
      '{ analytics: { columns: { a: { categories: [x, y] } }, differentialPrivacy: { epsilon: 1 } }, islands: 3 }',
    ).question!;
    const answer = (run: string, count: number) =>
      open(folder, { maxEpsilon: 1.3 }).spendAnswer(run, question, Float64Array.of(count));
    const seed = answer('first', 7);
    expect(answer('first', 7)).toEqual(seed);
    expect(() => answer('first', 8)).toThrow(/second, different answer/);
    expect(answer('second', 7)).not.toEqual(seed);
    expect(() => answer('third', 7)).toThrow(/above its cap/);
  });

  const damage: Record<string, (file: string, text: string) => void> = {
    emptied: (file) => writeFileSync(file, ''),
    deleted: (file) => rmSync(file),
    'cut by a line': (file, text) => writeFileSync(file, text.replace(/[^\n]*\n$/, '')),
    edited: (file, text) => writeFileSync(file, text.replace('"noise":2', '"noise":9')),
    'followed by garbage': (file) => appendFileSync(file, 'garbage\n'),
    'without its head': (file) => rmSync(file.replace('.jsonl', '.head')),
  };
  it.each(Object.keys(damage))('is refused when %s', (how) => {
    const folder = newFolder();
    open(folder).spendRound('run', rule, 1);
    const file = path.join(folder, 'ledger.jsonl');
    damage[how]!(file, readFileSync(file, 'utf8'));
    expect(() => open(folder)).toThrow(/privacy ledger .* is damaged/);
  });

  it('survives a crash during an append', () => {
    const folder = newFolder();
    for (const round of [1, 2, 3]) open(folder).spendRound('run', rule, round);
    appendFileSync(path.join(folder, 'ledger.jsonl'), '{"kind":"rou');
    open(folder).spendRound('run', rule, 4);
    expect(() => open(folder).spendRound('run', rule, 5)).toThrow(/would exceed/);
  });

  it('gives concurrent processes one budget', async () => {
    const folder = newFolder();
    const source = new URL('../../src/island/node/ledger/privacy-ledger.ts', import.meta.url);
    const spend = (key: string) => `
      const { PrivacyLedger } = await import('${source}');
      const ledger = new PrivacyLedger(${JSON.stringify({ folders: [folder], key, data })});
      let round = 0;
      try { for (;;) ledger.spendRound('run', ${JSON.stringify({ ...rule, noise: 10 })}, ++round); }
      catch (error) { if (error.code !== 'HELIO-4012') throw error; }
      process.stdout.write(String(round - 1));`;
    const outputs = await Promise.all(
      ['a', 'b'].map((key) => promisify(execFile)(process.execPath, ['--input-type=module', '-e', spend(key)])),
    );
    const rounds = outputs.reduce((sum, { stdout }) => sum + Number(stdout), 0);
    // Five times the noise allows 25 times the rounds.
    expect(rounds).toBeGreaterThanOrEqual(100);
    expect(rounds).toBeLessThan(125);
    const store = new LedgerStore([folder]);
    expect(store.locked(() => store.releases.length)).toBe(rounds);
  });
});

describe('the identity of a data set', () => {
  const random = seededRandom(1);
  const rows = Array.from({ length: 6_000 }, (_, i) => [
    random.normal().toFixed(2),
    String(random.integer(90)),
    i % 2 === 0 ? 'ill' : 'well',
  ]);
  const own = rows.slice(0, 3_000);
  const identify = (header: string, lines: readonly (readonly string[])[], separator = ',') => {
    const file = path.join(newFolder(), 'table.csv');
    writeFileSync(file, [header, ...lines.map((cells) => cells.join(separator))].join('\r\n'));
    return identifyData([file]);
  };
  const copies = {
    reordered: () => identify('x,age,outcome', own.toReversed()),
    'saved with an index and other number formats': () =>
      identify(
        'id;Outcome;age;x',
        own.map(([x, age, outcome], i) => [String(i), outcome!, `${age},0`, x!.replace('.', ',')]),
        ';',
      ),
    extended: () => identify('x,age,outcome', rows),
    'cut to a tenth': () => identify('x,age,outcome', own.slice(0, 300)),
    'given other column names': () => identify('a,b,c', own),
  };
  it.each(Object.entries(copies))('is kept by a copy that was %s', async (_, copy) => {
    expect(isSameData(await identify('x,age,outcome', own), await copy())).toBe(true);
  });

  const numbered = (lines: readonly (readonly string[])[], first = 1) =>
    lines.map((cells, i) => [String(first + i), ...cells]);
  it.each([
    ['a repeated ID', [...numbered(own), ['7', '0.5', '40', 'ill']]],
    ['a missing ID', [...numbered(own), ['', '0.5', '40', 'ill']]],
    ['other IDs', numbered(rows, 9_000)],
  ])('is kept by an extended copy with %s', async (_, lines) => {
    const header = 'id,x,age,outcome';
    expect(isSameData(await identify(header, numbered(own)), await identify(header, lines))).toBe(true);
  });

  it('is kept by a renumbered copy with few distinct rows', async () => {
    const few = own.map(([x, , outcome]) => [Number(x) > 0 ? 'high' : 'low', outcome!]);
    const copy = (first: number) => identify('id,level,outcome', numbered(few, first));
    expect(isSameData(await copy(1), await copy(9_000))).toBe(true);
  });

  it.each(['table.csv.gz', 'table.txt'])('is kept by a copy named %s', async (name) => {
    const text = ['x\tage\toutcome', ...own.map((cells) => cells.join('\t'))].join('\n');
    const file = path.join(newFolder(), name);
    writeFileSync(file, name.endsWith('.gz') ? gzipSync(text) : text);
    expect(isSameData(await identify('x,age,outcome', own), await identifyData([file]))).toBe(true);
  });

  it('is kept by compressed records with one field', async () => {
    const text = own.map((cells) => JSON.stringify({ text: cells.join(' ') })).join('\n');
    const [plain, packed] = ['a.jsonl', 'b.jsonl.gz'].map((name) => path.join(newFolder(), name));
    writeFileSync(plain!, text);
    writeFileSync(packed!, gzipSync(text));
    expect(isSameData(await identifyData([plain!]), await identifyData([packed!]))).toBe(true);
  });

  it('differs for other rows of the same population', async () => {
    const [first, second] = [await identify('x,age,outcome', own), await identify('x,age,outcome', rows.slice(3_000))];
    expect(isSameData(first, second)).toBe(false);
  });
});

it('keeps the record of opened sums per run', () => {
  const folder = newFolder();
  const opened = { rounds: { '0 south': 3 }, answering: null };
  openedSumsIn(folder, 'north').write('run', opened);
  expect(['run', 'another'].map((run) => openedSumsIn(folder, 'north').read(run))).toEqual([opened, undefined]);
});

it('gives a second run its own folder within --state', () => {
  const state = newFolder();
  writeSafetensors(path.join(state, 'checkpoint-1.safetensors'), new Map(), { run: 'first' });
  expect(['first', 'second'].map((run) => runFolderIn(state, run))).toEqual([state, path.join(state, 'runs/second')]);
  expect(path.dirname(runFolderIn(state, '../..'))).toBe(path.join(state, 'runs'));
});
