import { appendFileSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { runInHomes } from '../../../src/api/launch/simulated/run-in-homes.ts';
import { readHistory } from '../../../src/coordinator/run/trackers/history.ts';
import { openEndedRun } from '../../../src/coordinator/run/views/ended-run.ts';
import { runOf } from '../../../src/coordinator/run/views/overview.ts';
import { withHomes } from '../../../src/coordinator/run/views/with-homes.ts';
import { readValidation, streamMetrics } from '../../../src/coordinator/run-folder/metrics-file.ts';
import { readPreparationFile } from '../../../src/coordinator/run-folder/preparation-file.ts';
import { intervalLine } from '../../../src/energy/accounting/index.ts';
import { EnergyLogFile } from '../../../src/energy/provider/energy-log/log-file.ts';
import { readSleep } from '../../../src/energy/provider/overview/sleep-log.ts';
import { TotalsReader } from '../../../src/energy/provider/overview/totals.ts';
import { OverviewReader } from '../../../src/energy/provider-page/overview.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import { writeFileAtomic } from '../../../src/util/files.ts';
import { unpack } from '../../compat/release-data.ts';
import { fixturesOf, RELEASES, ROOT } from '../../compat/releases.ts';
import { newRuns, writeRun } from '../../host/api/fixtures.ts';
import { JUNE_MS, quarter, scratch } from './energy-records.ts';

function folderWith(name: string, content: string): string {
  const folder = scratch();
  writeFileAtomic(path.join(folder, name), content);
  return folder;
}

async function noticesOf(read: (say: (notice: string) => void) => unknown): Promise<readonly string[]> {
  const notices: string[] = [];
  await read((notice) => notices.push(notice));
  return notices;
}

const DAMAGE: readonly (readonly [string, (line: string) => string])[] = [
  ['cut', (line) => line.slice(0, -9)],
  ['zeros', () => '\0'.repeat(4_096)],
  ['other JSON', () => '7'],
  ['a changed key', (line) => line.replace(/"(computeWh|loss)"/, '"x"')],
  ['two records', (line) => line.slice(0, 30) + line],
];

describe("a provider's energy log", () => {
  const FILE = 'energy/2026-06.jsonl';
  const lines = [0, 1, 2, 3].map((index) => intervalLine(quarter(index)));

  it.each(DAMAGE)('reports a damaged line until it is restored: %s', async (_, damage) => {
    const folder = folderWith(FILE, lines[0]!);
    const reader = new TotalsReader(folder, 'UTC');
    const read = () => noticesOf((say) => reader.read(JUNE_MS, undefined, say));
    expect(await read()).toEqual([]);
    for (const added of [`${damage(lines[1]!.trim())}\n${lines[2]}`, '', lines[3]!]) {
      appendFileSync(path.join(folder, FILE), added);
      expect(await read()).toEqual([expect.stringMatching(/2026-06\.jsonl is damaged: line 2 cannot .* too low/)]);
    }
    expect(reader.read(JUNE_MS).month.energyWh.grid).toBe(300);
    writeFileSync(path.join(folder, FILE), lines.join(''));
    expect([await read(), reader.read(JUNE_MS).month.energyWh.grid]).toEqual([[], 400]);
  });

  it.each([lines[1]!.slice(0, 1), lines[1]!.slice(0, -9), '\0'.repeat(80)])(
    'needs no notice after a crash, before or after recovery (%#)',
    (torn) => {
      const folder = folderWith(FILE, lines[0] + torn);
      writeFileSync(path.join(folder, 'energy/open.json'), JSON.stringify({ account: null, record: quarter(1) }));
      const reader = new TotalsReader(folder, 'UTC');
      const monthWh = (): number => reader.read(JUNE_MS, undefined, expect.unreachable).month.energyWh.grid;
      expect(monthWh()).toBe(200);
      new EnergyLogFile(folder).keep(quarter(2));
      expect(monthWh()).toBe(300);
    },
  );

  it("has its damage among the overview's warnings", () => {
    const site = parseSite(
      'location: { latitudeDeg: 0, longitudeDeg: 0, timeZone: UTC }\npolicy: { mode: always }\n',
      'site.yaml',
    );
    const folder = folderWith(FILE, `x\n${lines[0]}y\n`);
    const others = ['earnings.json', 'market-account.json', 'runs.json'];
    for (const name of others) writeFileSync(path.join(folder, name), '{');
    expect(new OverviewReader(site, folder).read({ status: undefined }, JUNE_MS).warnings).toEqual([
      expect.stringContaining('line 1 and 1 later line cannot be read'),
      ...others.map((name) => expect.stringContaining(`${name} is damaged`)),
    ]);
  });
});

describe('metrics.jsonl', () => {
  const line = (atS: number): string => JSON.stringify({ kind: 'evaluation', runStep: atS, loss: 1, atS });
  const read = (text: string) => noticesOf((say) => readValidation(folderWith('metrics.jsonl', text), say));

  it.each(DAMAGE)('reports a damaged line: %s', async (_, damage) =>
    expect(await read(`${line(5)}\n${damage(line(6))}\n${line(7)}\n`)).toEqual([
      expect.stringMatching(/^metrics\.jsonl is damaged: line 2 cannot/),
    ]),
  );

  it.each(['{"kind":"mer', '\0\0\0'])('needs no notice after a crash, before or after a resume (%#)', async (torn) => {
    expect(await read(`${line(5)}\n${torn}`)).toEqual([]);
    expect(await read(`${line(5)}\n${torn}\n${line(0.1)}\n`)).toEqual([]);
  });

  it('accepts the loss of a diverged model, and the records of a later version', async () =>
    expect(await read(`${line(5).replace('"loss":1', '"loss":null')}\n{"kind":"new","atS":6}\n`)).toEqual([]));
});

it("a run's overview names the damaged logs that its figures come from", async () => {
  const folder = await writeRun(newRuns(), 'sun', { stored: false, summary: false });
  const metrics = path.join(folder, 'metrics.jsonl');
  writeFileSync(metrics, readFileSync(metrics, 'utf8').replace('"cpuS"', '"cpu"'));
  const homes = [{ name: 'attic', latitudeDeg: 0, longitudeDeg: 0, timeZone: 'UTC' }];
  const clock = { realStartMs: 0, siteStartMs: 0, speed: 1 };
  writeFileSync(path.join(folder, 'homes.json'), JSON.stringify({ clock, homes }));
  writeFileAtomic(path.join(folder, 'islands/attic/energy.jsonl'), `{"ver\n${intervalLine(quarter(1))}{"ver`);
  const source = await openEndedRun(folder);
  onTestFinished(() => source.close());
  const { sentence } = await runOf(withHomes(source), () => false);
  expect(sentence).toMatch(
    / metrics\.jsonl is damaged: line 6 .* islands\/attic\/energy\.jsonl is damaged: line 1 cannot/,
  );
  expect(sentence).not.toContain(folder);
});

it("marks the totals of simulated homes as incomplete while a home's log is damaged", async () => {
  const folder = await writeRun(newRuns(), 'sun', { stored: false, summary: true });
  const summaryFile = path.join(folder, 'summary.json');
  const summary = JSON.parse(readFileSync(summaryFile, 'utf8'));
  const homes = runInHomes({ homes: path.join(ROOT, 'examples/homes.yaml') });
  homes.begins(folder);
  const summarize = async (firstLine: string) => {
    writeFileAtomic(path.join(folder, 'islands/nairobi/energy.jsonl'), firstLine + intervalLine(quarter(1)));
    const notices = await noticesOf((say) => homes.summarized(summary, folder, say));
    const { energyWh, energyMethod, carbonMethod } = JSON.parse(readFileSync(summaryFile, 'utf8'));
    return { notices, energyWh, marks: [energyMethod, carbonMethod].map((text) => text.includes('incomplete')) };
  };
  expect(await summarize(intervalLine(quarter(0)))).toEqual({ notices: [], energyWh: 200, marks: [false, false] });
  expect(await summarize('{"ver\n')).toEqual({
    notices: [expect.stringContaining('islands/nairobi/energy.jsonl is damaged: line 1 cannot')],
    energyWh: 100,
    marks: [true, true],
  });
});

it.each<[string, (folder: string, say: (notice: string) => void) => unknown]>([
  ['scalars.jsonl', readHistory],
  ['energy/sleep/2026-06.jsonl', (folder, say) => readSleep(folder, '2026-06', say)],
])('%s reports a damaged line, but not a torn last one', async (name, read) => {
  expect(await noticesOf((say) => read(folderWith(name, '{}\n{"to'), say))).toEqual([
    expect.stringContaining('is damaged: line 1 cannot'),
  ]);
});

it.each([{ scaling: undefined }, { outputs: '2' }, { split: 'other' }, { listing: {} }, { trainingSha256: 7 }])(
  'preparation.json is refused with %o',
  (change) => {
    const intact = { kind: 'images', scaling: { mean: [0], deviation: [1] }, shape: [4], outputs: 2 };
    const read = (content: object) => readPreparationFile(folderWith('preparation.json', JSON.stringify(content)));
    expect(read(intact)).toEqual(intact);
    expect(() => read({ ...intact, ...change })).toThrow(`is damaged: ${Object.keys(change)[0]}`);
  },
);

it.each(RELEASES)('every line of the metrics and energy logs of $version is read', async ({ commit }) => {
  let logs = 0;
  for (const archive of globSync('*.tar.gz', { cwd: fixturesOf(commit) })) {
    const { at, text } = unpack(commit, archive);
    for (const file of globSync('**/metrics.jsonl', { cwd: at('.') })) {
      const records = await Array.fromAsync(streamMetrics(path.dirname(at(file)), undefined, expect.unreachable));
      expect(records.length, file).toBe(text(file).split('\n').length - 1);
      logs++;
    }
    for (const file of globSync('**/energy/*.jsonl', { cwd: at('.') })) {
      const reader = new TotalsReader(path.join(at(file), '../..'), 'UTC');
      reader.read(Date.parse(path.parse(file).name), undefined, expect.unreachable);
    }
  }
  expect(logs).toBeGreaterThan(0);
});
