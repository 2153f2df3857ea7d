import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { probeEngine } from '../../src/ml/engine-choice/probe.ts';

/** The software adapter in Debian's chromium-common. */
const SWIFTSHADER = '/usr/lib/chromium/vk_swiftshader_icd.json';
const env = { ...process.env, VK_ICD_FILENAMES: SWIFTSHADER, LD_LIBRARY_PATH: path.dirname(SWIFTSHADER) };

describe.runIf(existsSync(SWIFTSHADER) && process.arch === 'x64')('WebGPU in Node', { timeout: 300_000 }, () => {
  it.each(['all weights', 'adapters'])("training %s has the CPU's losses, and copies no weights", (trained) => {
    const script = path.join(import.meta.dirname, 'webgpu-steps.ts');
    const { cpu, webgpu } = JSON.parse(execFileSync(process.execPath, [script, trained], { env, encoding: 'utf8' }));
    expect(webgpu.losses).toEqual(cpu.losses.map((loss: number) => expect.closeTo(loss, 5)));
    // Only the batch's 16 loss weights.
    expect(webgpu.copiedInStep).toBe(16);
  });

  it("packed records of changing length have the CPU's losses", () => {
    const script = path.join(import.meta.dirname, 'webgpu-steps.ts');
    const { cpu, webgpu } = JSON.parse(execFileSync(process.execPath, [script, 'records'], { env, encoding: 'utf8' }));
    expect(webgpu.losses).toEqual(cpu.losses.map((loss: number) => expect.closeTo(loss, 5)));
  });

  it('--device auto rejects the software adapter', async () => {
    const result = await probeEngine(
      { task: 'compare', selection: { device: 'webgpu', mayFallBack: true }, threads: 1 },
      env,
    );
    expect(result.failure).toBe('its adapter is as slow as a software renderer');
  });
});
