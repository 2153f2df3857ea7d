/** Test vectors for a site's privacy: secret sharing, large sums, noise, accounting and the privacy ledger. */
import { hash } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { epsilonOf } from '../../../src/exchange/privacy/differential/accountant.ts';
import { epsilonOfSteps } from '../../../src/exchange/privacy/differential/sampled-gaussian.ts';
import { isSameData } from '../../../src/exchange/privacy/ledger/data-sets.ts';
import type { LedgerEntry, Release } from '../../../src/exchange/privacy/ledger/entries.ts';
import { rowCostOf, rowEpsilon, siteEpsilon } from '../../../src/exchange/privacy/ledger/totals.ts';
import { contextOf } from '../../../src/exchange/privacy/secure-sum/committee.ts';
import { fixedPointOf, stepsOf } from '../../../src/exchange/privacy/secure-sum/fixed-point.ts';
import { newMaskingKeys } from '../../../src/exchange/privacy/secure-sum/keys.ts';
import { toNoisyWords } from '../../../src/exchange/privacy/secure-sum/masked.ts';
import { split } from '../../../src/exchange/privacy/secure-sum/shamir.ts';
import { joined, maskingOf, sharesOf } from '../../../src/exchange/privacy/secure-sum/site.ts';
import { identifyData } from '../../../src/island/node/ledger/identify-data.ts';
import { LedgerFile } from '../../../src/island/node/ledger/ledger-file.ts';
import { counting } from './secure-sum-vectors.ts';

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const digest = (parts: readonly Uint8Array[]): string => hash('sha256', joined(parts));
/** The last digits of logarithms may differ between platforms. */
const rounded = (value: number): number => Number(value.toPrecision(8));
const DELTA = 1e-5;

export async function privacy() {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-vectors-'));
  try {
    return {
      about:
        "A site's privacy (docs/reference/protocol-extensions.md#secure-sums and docs/guides/federation-site.md#privacy-ledger). What would be random counts up from 0. In a large sum, site i is named s{i}, its secret counts up from i, and all sites but the first drop out; seeds, sealed shares and answers are the SHA-256 of their concatenation.",
      shamir: {
        secret: 'ff0080ab',
        threshold: 3,
        shares: split(Uint8Array.of(255, 0, 128, 171), 3, 5, counting(0)).map(hex),
      },
      largeSums: [largeSum(12), largeSum(12, 'all'), largeSum(130)],
      noise: [noise(3, false), noise(7, true)],
      accountant: accountant(),
      dataSets: await dataSets(folder),
      ledger: ledger(folder),
    };
  } finally {
    rmSync(folder, { recursive: true });
  }
}

function largeSum(count: number, holders?: 'all') {
  const keys = Array.from({ length: count }, (_, i) => newMaskingKeys(counting(i)));
  const sites = keys.map((each, i) => ({ island: `s${i}`, key: 'A', masking: each.public, signature: '' }));
  const context = contextOf('run', 0, 3, { session: '3-1', sites, wholeWeight: 10, clipScale: 0.5 }, holders);
  const { masks, sealed } = maskingOf(keys[0]!, 0, context, { round: 4, model: 'model' }, counting(0));
  const answers = context.committee.map(
    (member, place) => sharesOf(keys[member]!, member, context, [{ site: 0, round: 4, sealed: sealed[place]! }])!,
  );
  return {
    sites: count,
    holders: holders ?? null,
    committee: context.committee.join(' '),
    threshold: context.threshold,
    witnesses: context.witnesses,
    seeds: digest(masks.map(({ seed }) => seed)),
    sealed: digest(sealed),
    answers: digest(answers),
  };
}

/** The sample mean and deviation of the words of an update in which every value is `value`. */
function noise(sites: number, isAdaptive: boolean) {
  const [length, value, minSites, clipScale] = [10_000, 0.25, 3, isAdaptive ? 2 : 1];
  const given = { clip: 0.5, noise: 0.01 };
  const differentialPrivacy = { ...given, adaptiveClip: isAdaptive || undefined };
  const rule = { secureAggregation: { minSites, range: 8 }, differentialPrivacy };
  const words = toNoisyWords(new Float32Array(length).fill(value), rule, sites, new Uint8Array(32), clipScale);
  const values = [...new Int32Array(words.buffer, 0, length)];
  const mean = values.reduce((sum, each) => sum + each, 0) / length;
  const deviation = Math.sqrt(values.reduce((sum, each) => sum + (each - mean) ** 2, 0) / length);
  const steps = stepsOf(fixedPointOf(rule, sites));
  return {
    ...given,
    sites,
    minSites,
    isAdaptive,
    clipScale,
    length,
    value,
    steps,
    mean,
    deviation: rounded(deviation),
  };
}

const accountant = () => ({
  delta: DELTA,
  rounds: [0.5, 3, 40].map((noise) => ({
    noise,
    rounds: 20,
    epsilon: rounded(epsilonOf({ noise, delta: DELTA }, 20)),
  })),
  steps: [
    { noise: 1.5, rate: 0.025, steps: 200 },
    { noise: 4, rate: 0.3, steps: 50 },
  ].map((each) => ({ ...each, epsilon: rounded(epsilonOfSteps([each], DELTA)) })),
});

const FILES: Readonly<Record<string, string>> = {
  'records.csv': 'Age,blood pressure,note\n61,120.5,"dry, cough"\n47,,Well\n47,133.1234567,größer\n80,1e-7,NA\n',
  'exported.csv': '\uFEFFid;age;Blood_Pressure;note\r\n0;80;0,0000001;\r\n1;61;120,50;dry, cough\r\n2;47;NaN;well\r\n',
  'renamed.tsv': 'a\tb\n47\t\n80\t1e-7\n61\t120.5\n47\t133.123\n',
  'records.jsonl': '{"age":61,"blood-pressure":120.5,"note":"dry, cough"}\n{"age":61,"note":null}\n',
  'other.json': '[{"age":30,"ill":true},{"age":30,"ill":false},{"age":0.1015625,"ill":true}]',
  'notes.txt': 'first line\r\n\n  second\tline\nlast',
  'scan.png': 'Only the bytes of an image count.\n',
};

/** Each file's hashes, and the files that count as the same data. */
async function dataSets(folder: string) {
  const all = await Promise.all(
    Object.entries(FILES).map(async ([file, content]) => {
      writeFileSync(path.join(folder, file), content);
      return { file, content, data: await identifyData([path.join(folder, file)]) };
    }),
  );
  return all.map(({ file, content, data }) => ({
    file,
    content,
    rows: data.rows,
    columns: data.columns,
    sameAs: all.filter((other) => isSameData(data, other.data)).map((other) => other.file),
  }));
}

function ledger(folder: string) {
  const of = { atS: 1_800_000_000.5, run: 'run', key: 'key', data: 'records' };
  const releases: readonly Release[] = [
    { ...of, id: '1', kind: 'steps', noise: 2, rate: 0.05, steps: 100 },
    { ...of, id: '2', kind: 'round', round: 1, noise: 9, hasStepNoise: true },
    { ...of, id: '3', kind: 'round', round: 2, noise: 9, hasStepNoise: false },
    { ...of, id: '4', kind: 'answer', run: 'query', noise: 20, steps: 4, digest: 'ab', seed: '0'.repeat(64) },
    { ...of, id: '5', kind: 'plain', run: 'earlier' },
  ];
  const entries: readonly LedgerEntry[] = [
    { kind: 'data', id: of.data, atS: of.atS, paths: ['/data/größe.csv'], rows: '0000000a', columns: '' },
    ...releases,
    { kind: 'cap', id: '6', atS: of.atS, data: of.data, epsilon: 3, delta: DELTA },
  ];
  new LedgerFile(folder).append(entries);
  const read = (name: string): string => readFileSync(path.join(folder, name), 'utf8');
  return {
    lines: read('ledger.jsonl').trimEnd().split('\n'),
    head: read('ledger.head'),
    epsilon: rounded(rowEpsilon([rowCostOf(releases)], DELTA)),
    siteEpsilon: rounded(siteEpsilon(releases, DELTA)),
  };
}
