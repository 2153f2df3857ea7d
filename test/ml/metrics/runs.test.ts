import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it, vi } from 'vitest';
import { type EvalCommandOptions, evaluate } from '../../../src/cli/commands/eval.ts';
import { join } from '../../../src/cli/commands/join.ts';
import { reportLines } from '../../../src/coordinator/report/summary-text.ts';
import { hostRun } from '../../../src/host/serve-one.ts';
import type { SiteComparison } from '../../../src/ml/metrics/comparison.ts';
import type { ClassificationMetrics, RegressionMetrics } from '../../../src/ml/metrics/metrics.ts';
import { confusionMatrix } from '../../../src/ml/metrics/text.ts';
import { sum } from '../../../src/ml/metrics/totals.ts';
import { predictFiles } from '../../../src/ml/predict/predict-files.ts';
import { jsonRows } from '../../../src/ml/predict/predictions.ts';
import { hostOptions } from '../../host/host-options.ts';

/** The metrics of real runs, with the host and the sites in this process. Expected values are counted from `predict`. */

const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-metrics-'));
const at = (...names: readonly string[]): string => path.join(root, ...names);
const context = { runs: at('runs'), json: true, environment: { HELIOTROPE_HOME: at('home') } };
vi.stubEnv('HELIOTROPE_HOME', at('home'));
afterAll(() => rmSync(root, { recursive: true, force: true }));

/** What a command prints on stdout and stderr. */
async function printed(command: () => Promise<unknown>): Promise<{ stdout: string; stderr: string }> {
  const spies = [process.stdout, process.stderr].map((stream) => vi.spyOn(stream, 'write').mockReturnValue(true));
  try {
    await command();
    const [stdout, stderr] = spies.map((spy) => spy.mock.calls.map(([text]) => String(text)).join(''));
    return { stdout: stdout!, stderr: stderr! };
  } finally {
    for (const spy of spies) spy.mockRestore();
  }
}

const evalText = async (model: string, options: EvalCommandOptions, json = false): Promise<string> =>
  (await printed(() => evaluate(model, options, { ...context, json }))).stdout;
const evalJson = async <T>(model: string, options: EvalCommandOptions): Promise<T> =>
  JSON.parse(await evalText(model, options, true));

/** Hosts a run, and joins it once with each set of options. */
async function train(
  name: string,
  job: object,
  sites: readonly { name: string; data?: string[]; allowUnmasked?: boolean }[],
) {
  const file = at(`${name}.yaml`);
  writeFileSync(file, JSON.stringify({ islands: sites.length, ...job }));
  const link = Promise.withResolvers<string>();
  const over = hostRun({
    ...hostOptions(at('runs')),
    source: { kind: 'file', file, runs: at('runs') },
    emit: (line) => void (line.kind === 'serving' && link.resolve(line.invitation)),
    islands: undefined,
    stop: new AbortController().signal,
  });
  over.catch(link.reject);
  const common = {
    device: 'cpu',
    threads: 1,
    dataCache: 1,
    reconnectTimeout: 60,
    evaluate: true,
    listen: false,
  } as const;
  const { stdout, stderr } = await printed(() =>
    Promise.all(
      sites.map(async (site) => join(await link.promise, { ...common, ...site, state: at(name, site.name) }, context)),
    ),
  );
  const summary = (await over)!;
  return {
    summary,
    summaryText: reportLines(summary, at('runs', name), false).join('\n'),
    results: [...stdout.matchAll(/"result": ?("[^"]+")/g)].map(([, folder]) => JSON.parse(folder!) as string),
    saidBy: (site: string): string => (stderr.match(new RegExp(`^${site}: .*`, 'gm')) ?? []).join('\n'),
  };
}

function table(name: string, header: string, length: number, row: (x: number, y: number) => string): string {
  const rows = Array.from({ length }, (_, i) => {
    const [x, y] = [(i * 0.618034 + length / 7) % 1, (i * 0.414214) % 1];
    return `${x.toFixed(4)},${y.toFixed(4)},${row(x, y)}\n`;
  });
  writeFileSync(at(name), `x,y,${header}\n${rows.join('')}`);
  return at(name);
}

const patients = (name: string, length: number): string =>
  table(name, 'outcome', length, (x, y) => (x + 0.3 * Math.sin(99 * y) > 0.8 ? 'ill' : 'well'));
const houses = (name: string, length: number): string =>
  table(name, 'price', length, (x, y) => `$${Math.round(50_000 + 9_000 * x + 4_000 * y + 500 * Math.sin(99 * y))}`);

const predictions = async (model: string, file: string) =>
  [...jsonRows(await predictFiles(model, [file]))] as { input: Record<string, string>; prediction: string | number }[];

describe("a run on the host's table", () => {
  it('has the same metrics in its summary, its model card and `eval`, and they agree with `predict`', async () => {
    const job = { data: { table: patients('all.csv', 300), target: 'outcome' }, stop: { steps: 40 } };
    const { summary, summaryText } = await train('one', job, [{ name: 'attic' }]);
    const metrics = summary.metrics as ClassificationMetrics;
    expect(metrics.accuracy).toBeCloseTo(summary.accuracy!.after!, 9);
    expect(metrics.auc).toBeGreaterThan(0.8);
    expect(await evalJson('one', {})).toMatchObject({ metrics });
    expect(summaryText).toMatch(/metrics on +\d+ held-out examples\n +majority baseline.*AUC.*recall.*confusion/s);
    expect(readFileSync(at('runs/one/README.md'), 'utf8')).toContain(`| AUC | | ${metrics.auc!.toFixed(3)} |`);

    const data = [patients('new.csv', 77)];
    const rows = await predictions(at('runs/one'), data[0]!);
    const onNew = (await evalJson<{ metrics: ClassificationMetrics }>('one', { data })).metrics;
    const names = onNew.classes.map(({ name }) => name);
    expect(confusionMatrix(onNew)).toEqual(
      names.map((actual) =>
        names.map((guess) => rows.filter((row) => row.input.outcome === actual && row.prediction === guess).length),
      ),
    );
    expect(await evalText('one', { data })).toMatch(/77 examples\n +majority baseline.*AUC.*precision.*confusion/s);

    await expect(evalText('one', { data, compare: true })).rejects.toThrow(/not an mlp or cnn from a fed/);
    await expect(evalText('one', { compare: true })).rejects.toThrow(/--compare takes --data/);
  });
});

describe('a federation', () => {
  const example = (file: string, target: string) => ({ table: file, target, private: true });

  it("reports the host's loss and metrics on a reference set, which no site receives", async () => {
    const reference = houses('reference.csv', 90);
    const job = {
      data: { ...example(houses('example.csv', 20), 'price'), validation: reference },
      ...{ outer: { strategy: 'fedavg' }, stop: { steps: 40 } },
    };
    const sites = ['north', 'south'].map((name) => ({ name, data: [houses(`${name}.csv`, 200)], allowUnmasked: true }));
    const { summary, results } = await train('reference', job, sites);
    const measured = await evalJson<{ metrics: RegressionMetrics }>(results[0]!, { data: [reference] });
    expect(summary).toMatchObject({ lossMeasuredBy: { host: true }, metrics: { examples: 90 } });
    expect((summary.metrics as RegressionMetrics).targets[0]!.rmse).toBeCloseTo(measured.metrics.targets[0]!.rmse, 1);
    const { before, after, onIslands } = summary.validationLoss;
    expect([after! < before! / 2, after === onIslands!.after]).toEqual([true, false]);
    expect(readFileSync(path.join(results[0]!, 'run.yaml'), 'utf8')).not.toContain('reference.csv');
  });

  it("adds the sites' errors in the target's units, and shows each site its own comparison", async () => {
    const files = { north: houses('north.csv', 400), south: houses('south.csv', 150), west: houses('west.csv', 40) };
    const job = {
      data: example(houses('example.csv', 20), 'price'),
      ...{ outer: { strategy: 'fedavg', secureAggregation: { minSites: 3 } }, stop: { steps: 60 } },
    };
    const sites = Object.entries(files).map(([name, file]) => ({ name, data: [file] }));
    const { summary, summaryText, results, saidBy } = await train('prices', job, sites);
    const model = results[0]!;
    const own: SiteComparison[] = [];
    for (const { name, data } of sites) {
      const comparison = await evalJson<SiteComparison>(model, { data, compare: true });
      own.push(comparison);
      expect(summary.islandDetails.find(({ island }) => island === name)!.measured).toBeUndefined();
      const { examples } = comparison.shared.metrics;
      const rows = readFileSync(data[0]!, 'utf8').trim().split('\n').length - 1;
      expect(comparison.trainingExamples).toBe(rows - examples);
      expect(saidBy(name)).toMatch(new RegExp(`this site's ${examples} held-out examples.*shared +local.*RMSE`, 's'));
    }
    for (const line of (await evalText(model, { data: [files.south], compare: true })).trimEnd().split('\n'))
      expect(saidBy('south')).toContain(line);
    expect(saidBy('west')).toContain('too few held-out examples to say which model is better');

    // The smallest site reports nothing. The others' errors match only if the comparison holds out the same rows.
    const reported = own.slice(0, 2).map(({ shared }) => shared.metrics as RegressionMetrics);
    const examples = sum(reported.map((each) => each.examples));
    const rmse = Math.sqrt(sum(reported.map((each) => each.examples * each.targets[0]!.rmse ** 2)) / examples);
    expect(summary.metrics).toMatchObject({
      examples,
      sites: { reported: 2, validated: 3 },
      targets: [{ name: 'price', unit: '$', rmse: expect.closeTo(rmse, 1) }],
    });
    expect(summaryText).toContain(`${examples} held-out examples at 2 of 3 sites`);
    // Prices vary by $2,900, and their noise is $350.
    for (const { metrics } of [own[0]!.shared, own[0]!.local])
      expect((metrics as RegressionMetrics).targets[0]!.rmse).toSatisfy(
        (error: number) => error > 200 && error < 1_500,
      );

    const errors = (await predictions(model, files.west)).map(
      ({ input, prediction }) => Number(prediction) - Number(input.price!.slice(1)),
    );
    const { metrics } = await evalJson<{ metrics: RegressionMetrics }>(model, { data: [files.west] });
    expect(metrics.targets[0]).toMatchObject({
      rmse: expect.closeTo(Math.sqrt(sum(errors.map((error) => error ** 2)) / 40), 1),
      mae: expect.closeTo(sum(errors.map(Math.abs)) / 40, 1),
    });
  });

  it('keeps the metrics at the site under differential privacy, and tells the host so', async () => {
    const job = {
      data: example(patients('synthetic.csv', 20), 'outcome'),
      ...{ inner: { differentialPrivacy: { epsilon: 4 } }, stop: { steps: 20 } },
    };
    const { summary, summaryText, saidBy } = await train('noisy', job, [
      { name: 'east', data: [patients('east.csv', 400)], allowUnmasked: true },
    ]);
    expect(summary.metrics).toBeUndefined();
    expect(summaryText).toMatch(/warning +Accuracy alone can hide a missed class.*sites do not send them/);
    const { examples } = summary.islandDetails[0]!.measured!.last;
    expect(saidBy('east')).toMatch(
      new RegExp(`${examples} held-out examples.*confusion matrix.*without differential privacy.*recall of ill`, 's'),
    );
  });
});
