import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import type { CategoriesAnswer, NumbersAnswer } from '../../src/exchange/privacy/federated-analytics/answer.ts';
import { ROOT, run, runWarm, scratch, startWarm, type WarmCommand } from './command.ts';

const running: WarmCommand[] = [];
afterAll(() => {
  for (const { child } of running) child.kill('SIGKILL');
});

const [header, ...rows] = readFileSync(path.join(ROOT, 'data/iris/iris.csv'), 'utf8').trim().split('\n');
/** Sorted by species, so that no site has all of them. */
const irises = rows.toSorted((a, b) => a.split(',')[4]!.localeCompare(b.split(',')[4]!));

it('a query over three sites matches the pooled table, and each site can review its answer first', async () => {
  const folder = scratch();
  const names = ['north', 'east', 'south'];
  for (const [i, name] of names.entries())
    writeFileSync(
      path.join(folder, `${name}.csv`),
      [header, ...irises.slice(40 * i, i === 2 ? 150 : 40 * i + 40)].join('\n'),
    );
  writeFileSync(path.join(folder, 'other.csv'), 'length,species\n3,setosa\n');
  const serving = startWarm(['serve', path.join(ROOT, 'examples/question.yaml'), '--port', '0', '--json'], folder);
  running.push(serving);
  await serving.said(/heliotrope join '/);
  const link = /heliotrope join '(http[^']+)'/.exec(serving.stderr())![1]!;
  const join = (name: string, data: string, ...more: string[]): WarmCommand =>
    startWarm(
      ['join', link, '--name', name, '--data', data, '--threads', '1', '--state', path.join(folder, name), ...more],
      folder,
    );

  const reviewing = runWarm(
    ['site', 'review', link, '--name', 'north', '--data', 'north.csv', '--state', path.join(folder, 'north')],
    folder,
  );
  const strange = join('strange', 'other.csv');
  const careful = join('careful', 'north.csv', '--epsilon', '3');
  running.push(strange, careful);

  const { stdout: review } = await reviewing;
  expect(review).toMatch(/the host sees +sums over at least 3 sites, and no number of this site alone/);
  expect(review).toMatch(/species, rows +setosa 40, versicolor 0, virginica 0, others 0, missing 0/);
  const { status, stderr } = await strange.done;
  expect([status, stderr]).toEqual([
    4,
    expect.stringMatching(/HELIO-4012.*uses petal_length_cm, petal_width_cm, but this site has no such column/),
  ]);
  await serving.said(/strange is gone: .*uses petal_length_cm, petal_width_cm/);
  expect((await careful.done).stderr).toMatch(/HELIO-4012.*answers only with differential privacy/);

  const sites = names.map((name) => join(name, `${name}.csv`));
  running.push(...sites);
  const { stdout } = await serving.done;
  const { answer } = JSON.parse(stdout) as Summary;
  const [length, width, species] = answer!.columns as [NumbersAnswer, NumbersAnswer, CategoriesAnswer];
  const column = (place: number): number[] => irises.map((row) => Number(row.split(',')[place]));
  for (const [{ count, mean, deviation }, values] of [
    [length, column(2)],
    [width, column(3)],
  ] as const) {
    const exact = values.reduce((sum, value) => sum + value, 0) / 150;
    const squares = values.reduce((sum, value) => sum + (value - exact) ** 2, 0);
    expect(count.value).toBe(150);
    expect(mean!.value).toBeCloseTo(exact, 6);
    expect(deviation!.value).toBeCloseTo(Math.sqrt(squares / 149), 6);
  }
  // Bins are 0.5 cm wide. Counts below 10 are suppressed.
  const bins = Array.from({ length: 16 }, (_, bin) => column(2).filter((cm) => Math.floor(2 * cm) === bin).length);
  expect(length.histogram!.map(({ count }) => count.value)).toEqual(bins.map((n) => (n > 0 && n < 10 ? null : n)));
  expect(species.categories.map(({ count }) => count.value)).toEqual([50, 50, 50, 0]);
  expect(answer!.sites).toBe(3);
  expect(existsSync(path.join(folder, 'runs/petals/answer.csv'))).toBe(true);
  const { stdout: budget } = await run(['site', 'budget', '--data', 'south.csv'], folder);
  expect(budget).toMatch(/total +NOT BOUNDED, because of 1 run without noise.*petals-\w+: no noise/s);
});
