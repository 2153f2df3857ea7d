import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { thisSystem } from '../../src/meters/machine/system.ts';
import { drawnWith, GpuPower, limitsFor, PowerCurve } from '../../src/provider/gpu/power-cap.ts';

const ONE = [{ index: 0, leastW: 100, mostW: 350, usualW: 350 }];

describe('GPU power limits', () => {
  it('meet the machine’s power budget', () => {
    // 450 W of which the GPU takes 350.
    const limits = limitsFor(ONE, 450, 380);
    expect([limits, drawnWith(ONE, 450, limits)]).toEqual([[280], 380]);
    const two = [...ONE, { index: 1, leastW: 100, mostW: 300, usualW: 250 }];
    expect(limitsFor(two, 700, 550)).toEqual([263, 188]);
  });

  it('stay between the efficiency floor and the original limit', () => {
    expect(limitsFor(ONE, 450, 150)).toEqual([210]);
    expect(limitsFor([{ ...ONE[0]!, leastW: 250 }], 450, 150)).toEqual([250]);
    expect(limitsFor(ONE, 450, 900)).toEqual([350]);
  });

  it('use the measured floor with the most tokens per Wh', () => {
    const curve = new PowerCurve();
    const drawnW = (share: number) => 100 + 350 * share;
    expect(curve.floor(drawnW)).toBe(0.6);
    curve.add(1, 60_000, 60_000);
    curve.add(0.6, 24_000, 59_000);
    // Not measured for long enough.
    expect(curve.floor(drawnW)).toBe(1);
    curve.add(0.8, 57_000, 60_000);
    curve.add(0.6, 1_000, 1_000);
    expect(curve.floor(drawnW)).toBe(0.8);
  });
});

/** A fake `nvidia-smi` executable. */
describe('nvidia-smi', () => {
  let folder: string;
  let nowMs: number;
  let said: string[];
  const before = process.env.PATH;
  beforeEach(() => {
    folder = mkdtempSync(path.join(tmpdir(), 'gpu-'));
    [nowMs, said] = [0, []];
    process.env.PATH = `${folder}${path.delimiter}${before}`;
  });
  afterEach(() => {
    process.env.PATH = before;
    rmSync(folder, { recursive: true });
  });
  const limit = (): number => Number(readFileSync(path.join(folder, 'limit'), 'utf8'));
  function program(setting = 'echo "$value" > "$folder/limit"'): void {
    writeFileSync(path.join(folder, 'limit'), '350\n');
    const file = path.join(folder, 'nvidia-smi');
    writeFileSync(
      file,
      `#!/bin/sh
folder=${folder}
case "$1" in
  --query-gpu=index,power.min_limit,power.max_limit,power.limit) echo "0, 100.00, 350.00, $(cat $folder/limit)" ;;
  --id=0) value="\${2#--power-limit=}"; ${setting}; echo "All done." ;;
  *) exit 2 ;;
esac
`,
    );
    chmodSync(file, 0o755);
  }
  const open = () =>
    GpuPower.open({
      folder,
      machineW: 450,
      say: (sentence) => said.push(sentence),
      system: { ...thisSystem, monotonicMs: () => nowMs },
    });

  it('sets the limit for the budget, and restores it when training stops', async () => {
    program();
    const power = (await open())!;
    power.aim(380);
    await expect.poll(limit).toBe(280);
    await expect.poll(() => power.drawsW).toBe(380);
    // A passing cloud must not change the limit every second.
    nowMs += 5_000;
    power.aim(310);
    nowMs += 30_000;
    power.aim(310);
    await expect.poll(limit).toBe(210);
    await power.release();
    expect([limit(), power.drawsW, existsSync(path.join(folder, 'gpu-limits.json')), said]).toEqual([
      350,
      450,
      false,
      [],
    ]);
  });

  it('restores the original limit after a crash', async () => {
    program();
    const killed = (await open())!;
    killed.aim(380);
    // Wait for the read-back, so that the abandoned instance is idle like a killed process.
    await expect.poll(() => [limit(), killed.drawsW]).toEqual([280, 380]);
    const next = (await open())!;
    expect([limit(), next.drawsW]).toEqual([350, 450]);
  });

  it('falls back to pauses, with one warning, if it reports success but changes nothing', async () => {
    program('echo "Changing power management limit is not supported for GPU: 00000000:01:00.0."');
    const power = (await open())!;
    power.aim(380);
    await expect.poll(() => said).toEqual([expect.stringMatching(/needs root and a GPU that supports it/)]);
    nowMs += 60_000;
    power.aim(310);
    await power.release();
    expect([power.drawsW, said]).toEqual([450, [expect.stringMatching(/needs root/)]]);
  });

  it('is reported if missing', async () => {
    process.env.PATH = folder;
    expect(await open()).toBeUndefined();
    expect(said).toEqual([expect.stringMatching(/reports no GPU/)]);
    await GpuPower.open({ folder, machineW: 450, searches: true, say: (sentence) => said.push(sentence) });
    expect(said[1]).toContain('machine.gpuPowerSearch has no effect');
  });
});
