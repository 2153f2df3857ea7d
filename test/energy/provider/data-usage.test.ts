import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { DataMeter } from '../../../src/energy/provider/inputs/data-usage.ts';

const folders: string[] = [];
afterEach(() => {
  for (const folder of folders.splice(0)) rmSync(folder, { recursive: true, force: true });
});
const scratch = (): string => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-data-'));
  folders.push(folder);
  return folder;
};

class Clock {
  nowMs = Date.UTC(2026, 5, 30, 12);
  readonly said: string[] = [];

  meter(folder: string): DataMeter {
    return new DataMeter(
      folder,
      () => this.nowMs,
      (sentence) => this.said.push(sentence),
    );
  }
}

describe('monthly data usage', () => {
  it('is counted across restarts', () => {
    const [folder, clock] = [scratch(), new Clock()];
    const before = clock.meter(folder);
    before.add(1_000);
    before.add(500);
    before.save();
    const after = clock.meter(folder);
    after.add(10);
    expect([after.thisMonthBytes, clock.said]).toEqual([1_510, []]);
  });

  it("adds up the traffic of a home's processes", () => {
    const [folder, clock] = [scratch(), new Clock()];
    const [island, page] = [clock.meter(folder), clock.meter(folder)];
    island.add(1_000);
    page.add(20);
    for (const meter of [page, island]) meter.save();
    expect([island.thisMonthBytes, clock.meter(folder).thisMonthBytes]).toEqual([1_020, 1_020]);
  });

  it('resets each month, both while running and at startup', () => {
    const [folder, clock] = [scratch(), new Clock()];
    const meter = clock.meter(folder);
    meter.add(1_000);
    clock.nowMs = Date.UTC(2026, 6, 1, 0, 0, 1);
    expect(meter.thisMonthBytes).toBe(0);
    meter.add(7);
    meter.save();
    expect(JSON.parse(readFileSync(path.join(folder, 'data.json'), 'utf8'))).toEqual({ month: '2026-07', bytes: 7 });
    clock.nowMs = Date.UTC(2026, 7, 1);
    expect(clock.meter(folder).thisMonthBytes).toBe(0);
  });

  it('is saved once a minute', () => {
    const [folder, clock] = [scratch(), new Clock()];
    const meter = clock.meter(folder);
    for (let second = 0; second < 59; second++) {
      meter.add(1);
      clock.nowMs += 1_000;
    }
    expect(clock.meter(folder).thisMonthBytes).toBe(0);
    clock.nowMs += 1_000;
    meter.add(1);
    expect(clock.meter(folder).thisMonthBytes).toBe(60);
  });

  it.each(['', '{"month":"2026-06","bytes":-1}', '{"month":"June","bytes":1}', 'null', '{"bytes":1e400}'])(
    'restarts from zero with a warning if the file is corrupt: %s',
    (text) => {
      const [folder, clock] = [scratch(), new Clock()];
      writeFileSync(path.join(folder, 'data.json'), text);
      expect(clock.meter(folder).thisMonthBytes).toBe(0);
      expect(clock.said).toEqual([expect.stringContaining('data.json is damaged')]);
    },
  );

  it('is still counted if saving fails, with one warning', () => {
    const [folder, clock] = [scratch(), new Clock()];
    const meter = clock.meter(folder);
    // A folder at the file's path makes writes fail, even for root.
    mkdirSync(path.join(folder, 'data.json'));
    for (let minute = 0; minute < 5; minute++) {
      clock.nowMs += 60_000;
      meter.add(100);
    }
    expect([meter.thisMonthBytes, clock.said.length]).toEqual([500, 1]);
  });
});
