import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import type { IslandDetail } from '../../src/api/schemas/islands.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readHomeIntervals, readHomeRecords } from '../../src/coordinator/run-folder/stored-homes.ts';
import { reportOf } from '../../src/energy/accounting/index.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { reportIn, run, runWarm, scratch, tinyRun } from './command.ts';

slowDownSteps();

/** Two homes on opposite sides of the globe, with real training that follows the sun. */
const HOMES = `from: 2026-03-20T12:00Z
homes:
  - name: east
    location: { latitudeDeg: 0, longitudeDeg: 90, timeZone: Asia/Dhaka }
    solar: { arrays: [{ peakW: 6000, tiltDeg: 0, azimuthDeg: 180 }] }
    machine: { idleW: 50, trainW: 300 }
    cloudiness: 0
  - name: west
    location: { latitudeDeg: 0, longitudeDeg: -90, timeZone: America/Chicago }
    solar: { arrays: [{ peakW: 6000, tiltDeg: 0, azimuthDeg: 180 }] }
    machine: { idleW: 50, trainW: 300 }
    cloudiness: 0
`;

it('train --homes trains only in the sunny home, alternates between homes, and reports their daily curves', async () => {
  const folder = scratch();
  const homes = path.join(folder, 'homes.yaml');
  writeFileSync(homes, HOMES);
  const file = tinyRun(folder, 'globe', { islands: 2, stop: { steps: 100_000, minutes: 0.55 } });
  const { status, stdout, stderr } = await run(['train', file, '--homes', homes, '--speed', '2880x', '--json'], folder);
  expect([status, stderr]).toEqual([0, expect.stringContaining('west')]);
  const summary = JSON.parse(stdout) as Summary & { readonly folder: string };
  const seen = ['east', 'west'].map((name) => readHomeRecords(summary.folder, name));
  for (const [i, records] of seen.entries()) {
    const used = ({ computeWh: { pv, battery, grid } }: (typeof records)[number]): number => pv + battery + grid;
    expect(records.some((r) => used(r) > 0)).toBe(true);
    for (const record of records) {
      // Local solar time is UTC±6. A home trains from 06:00 to 18:00, plus the grace period for clouds.
      const hour = (new Date(record.fromMs).getUTCHours() + (i === 0 ? 6 : 18)) % 24;
      if (hour < 5 || hour > 19) expect([i, hour, used(record)]).toEqual([i, hour, 0]);
    }
  }
  for (const [i, name] of ['east', 'west'].entries()) {
    const intervals = readHomeIntervals(summary.folder, name);
    const total = (of: (record: (typeof seen)[number][number]) => number): number =>
      seen[i]!.reduce((sum, record) => sum + of(record), 0);
    const books = reportOf(intervals);
    expect(books.totalWh).toBeGreaterThan(100);
    // Tokens are logged in the interval in which they were trained. The host may not have received the last step.
    const heard = summary.islandDetails.find(({ island }) => island === name)!.tokens;
    expect(heard).toBeGreaterThan(0);
    expect(books.tokens).toBeGreaterThanOrEqual(heard);
    // The energy log and the daily curve account for the same energy.
    expect(books.computeWh.pv).toBeCloseTo(
      total((r) => r.computeWh.pv),
      3,
    );
    expect(books.counterfactual.averageG).toBeCloseTo(summary.homes![i]!.counterfactualG, 6);
    expect(summary.homes![i]!.attributionalG).toBeGreaterThan((books.totalWh / 1000) * 40.9);
  }
  expect(summary.homes?.map(({ home }) => home)).toEqual(['east', 'west']);
  for (const each of summary.homes!)
    expect(each.computeWh.pv / (each.computeWh.pv + each.computeWh.grid)).toBeGreaterThan(0.9);
  expect(summary.islandDetails.every(({ tokens }) => tokens > 0)).toBe(true);
  expect(summary.validationLoss.after!).toBeLessThan(summary.validationLoss.before!);
  const report = reportIn(summary.folder);
  const east = report[`/v1/runs/${path.basename(summary.folder)}/islands/east`] as IslandDetail;
  expect([east.island, east.day.length > 10]).toEqual(['east', true]);
  expect(JSON.parse(readFileSync(path.join(summary.folder, 'summary.json'), 'utf8'))).toMatchObject({
    homes: [{ home: 'east' }, { home: 'west' }],
  });
});

it.each([
  [['--speed', '10x'], 'without --homes'],
  [['--homes', 'nowhere.yaml'], 'nowhere.yaml cannot be read'],
  [['--homes', 'HOMES', '--speed', '0x'], 'is not a valid speed'],
])('rejects %j with a clear message', async (args, message) => {
  const folder = scratch();
  const homes = path.join(folder, 'homes.yaml');
  writeFileSync(homes, HOMES);
  const file = tinyRun(folder, 'globe', { islands: 2 });
  const outcome = await runWarm(['train', file, ...args.map((a) => (a === 'HOMES' ? homes : a))], folder);
  expect([outcome.status, outcome.stderr]).toEqual([2, expect.stringContaining(message)]);
});
