import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it, vi } from 'vitest';
import type { PreparedRun } from '../../src/coordinator/run/prepare/prepare-run.ts';

// The platform is simulated while the module that loads ONNX Runtime is imported.
const { platform, arch } = process;
Object.defineProperties(process, { platform: { value: 'darwin' }, arch: { value: 'x64' } });
await import('../../src/ml/engine/native-library.ts');
Object.defineProperties(process, { platform: { value: platform }, arch: { value: arch } });

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-intel-mac-'));
const context = { json: true, runs: folder, environment: { HELIOTROPE_HOME: folder } };
afterAll(() => rmSync(folder, { recursive: true, force: true }));

describe('on an Intel Mac, for which ONNX Runtime has no binary', () => {
  it('doctor reports that as a finding, beside the others', async () => {
    const { doctor } = await import('../../src/cli/commands/doctor.ts');
    const write = vi.spyOn(process.stdout, 'write').mockImplementation(() => true);
    expect(await doctor({}, context)).toBe(1);
    const { findings } = JSON.parse(String(write.mock.calls[0]![0]));
    write.mockRestore();
    expect(findings).toContainEqual(expect.objectContaining({ name: 'CPU', ok: true }));
    expect(findings).toContainEqual({
      name: 'ONNX Runtime',
      ok: false,
      found: expect.stringContaining('no binary for Intel Macs'),
      fix: expect.stringContaining('browser'),
    });
  });

  it('train fails with that reason', async () => {
    const { train } = await import('../../src/cli/commands/train.ts');
    await expect(
      train(path.resolve(import.meta.dirname, '../../examples/table.yaml'), {}, context),
    ).rejects.toMatchObject({
      code: 'HELIO-2003',
      what: expect.stringContaining('Intel Macs'),
    });
  });

  it('a host finishes a language model run without generating samples', async () => {
    const { sampleBoth } = await import('../../src/coordinator/run/lifecycle/summarize.ts');
    const prepared = { model: { architecture: 'llama' }, tokenizer: {}, job: { sample: {} } } as PreparedRun;
    expect(await sampleBoth(prepared, new Map())).toBeNull();
  });
});
