import fs, { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import { describe, expect, it, vi } from 'vitest';
import { earlierCosts } from '../../../src/coordinator/run/lifecycle/costs.ts';
import { thisSystem } from '../../../src/energy/meters/machine/system.ts';
import { EnergyLogFile } from '../../../src/energy/provider/energy-log/log-file.ts';
import { GpuPower } from '../../../src/energy/provider/gpu/power-cap.ts';
import { DataMeter } from '../../../src/energy/provider/inputs/data-usage.ts';
import { MergedWork, readMergedWork } from '../../../src/energy/provider/overview/daily-counts.ts';
import { TotalsReader } from '../../../src/energy/provider/overview/totals.ts';
import { readRunHistory, saveRunRecord } from '../../../src/energy/provider/run-state/run-history.ts';
import { JUNE_MS, quarter, scratch } from './energy-records.ts';

describe.each(['EMFILE', 'EACCES', 'EIO'])('an intact file that fails with %s', (code) => {
  /** Checks that `work` neither renames nor replaces the file. */
  async function whileUnreadable<T>(folder: string, name: string, work: () => T): Promise<T> {
    const file = path.join(folder, name);
    const before = readFileSync(file, 'utf8');
    // File modes do not stop root, so the error is injected.
    const read = fs.readFileSync;
    const spy = vi.spyOn(fs, 'readFileSync').mockImplementation((asked, options) => {
      if (asked === file) throw Object.assign(new Error(code), { code });
      return read(asked, options);
    });
    syncBuiltinESMExports();
    const result = await Promise.resolve()
      .then(work)
      .finally(() => {
        spy.mockRestore();
        syncBuiltinESMExports();
      });
    expect([readFileSync(file, 'utf8'), existsSync(`${file}.damaged`)]).toEqual([before, false]);
    return result;
  }

  it('stops a resume: costs.json', async () => {
    const folder = scratch();
    const costs = { startedAt: new Date(0).toISOString(), wallS: 7, cpuS: 1, traffic: [] };
    writeFileSync(path.join(folder, 'costs.json'), JSON.stringify(costs));
    await whileUnreadable(folder, 'costs.json', () => expect(() => earlierCosts(folder, () => {})).toThrow(code));
    expect(earlierCosts(folder, expect.unreachable)?.wallS).toBe(7);
  });

  it('keeps the history: runs.json', async () => {
    const folder = scratch();
    const counts = { totalSteps: 1, startedMs: 0, lastMs: 0, updates: 0, steps: 0 };
    const save = (run: string) => saveRunRecord(folder, { run, host: 'a:1', purpose: '', ending: null, ...counts });
    save('old');
    await whileUnreadable(folder, 'runs.json', () => expect(() => save('new')).toThrow(code));
    save('new');
    expect(readRunHistory(folder).map(({ run }) => run)).toEqual(['new', 'old']);
  });

  it('is added once it can be read: data.json', async () => {
    const [folder, said] = [scratch(), [] as string[]];
    writeFileSync(path.join(folder, 'data.json'), '{"month":"2026-06","bytes":1000}');
    const meter = await whileUnreadable(folder, 'data.json', () => {
      const meter = new DataMeter(folder, () => JUNE_MS, said.push.bind(said));
      meter.add(5);
      meter.save();
      return meter;
    });
    meter.save();
    expect(said[0]).toContain(code);
    expect(new DataMeter(folder, () => JUNE_MS, expect.unreachable).thisMonthBytes).toBe(1_005);
  });

  it('is added once it can be read: merged-work.json', async () => {
    const folder = scratch();
    writeFileSync(path.join(folder, 'merged-work.json'), '{"2026-06-10":{"updates":3,"steps":30}}');
    const work = await whileUnreadable(folder, 'merged-work.json', () => {
      const work = new MergedWork(folder, 'UTC');
      work.add({ fragment: 0, steps: 5 }, JUNE_MS);
      expect(() => work.save()).toThrow(code);
      return work;
    });
    work.save();
    expect(readMergedWork(folder)).toEqual({ '2026-06-10': { updates: 4, steps: 35 } });
  });

  it("loses none of a run's energy", async () => {
    const folder = scratch();
    const first = new EnergyLogFile(folder);
    first.begin('a', 'b', JUNE_MS);
    first.keep(quarter(0));
    const second = new EnergyLogFile(folder);
    await whileUnreadable(folder, 'energy/runs/a-b.json', () => {
      expect(() => second.begin('a', 'b', JUNE_MS)).toThrow(code);
      expect(() => second.keep(quarter(1))).toThrow(code);
    });
    second.keep(quarter(2));
    expect([second.loggedWh(undefined), second.handIn!.account]).toEqual([300, first.handIn!.account]);
    const [totals, said] = [new TotalsReader(folder, 'UTC'), [] as string[]];
    await whileUnreadable(folder, 'energy/2026-06.jsonl', () => totals.read(JUNE_MS, undefined, said.push.bind(said)));
    expect(said).toEqual([expect.stringContaining(code)]);
    expect(totals.read(JUNE_MS, undefined, expect.unreachable).month.energyWh.grid).toBe(300);
  });

  it("keeps the GPUs' original limits", async () => {
    const [folder, said] = [scratch(), [] as string[]];
    writeFileSync(path.join(folder, 'gpu-limits.json'), '{"0":350}');
    const system = { ...thisSystem, run: async () => 'GPU-0, 0, 100, 350, 150, Enabled' };
    const open = () => GpuPower.open({ folder, say: said.push.bind(said), machineW: 400, system });
    expect(await whileUnreadable(folder, 'gpu-limits.json', open)).toBeUndefined();
    expect([said, readdirSync(folder)]).toEqual([[expect.stringContaining(code)], ['gpu-limits.json']]);
  });
});
