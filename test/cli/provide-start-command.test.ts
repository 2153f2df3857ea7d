import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { provide } from '../../src/cli/commands/provide.ts';

function setUp() {
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope home '));
  const stdout = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  onTestFinished(() => {
    vi.restoreAllMocks();
    rmSync(home, { recursive: true });
  });
  const answers = { yes: true, lat: '48', lon: '8', pvPeak: 'none' };
  const context = { runs: home, environment: { HELIOTROPE_HOME: home }, json: false };
  return {
    file: path.join(home, 'site', 'site.yaml'),
    printed: () => stdout.mock.calls.join(),
    run: (options: object) => provide(undefined, { ...answers, ...options }, context),
  };
}

it('quotes a site path with spaces in the command that starts the island', async () => {
  const { file, printed, run } = setUp();
  await run({ engine: 'pytorch' });
  expect(printed()).toContain(`join LINK --site '${file}' --engine pytorch\n`);
});

it('refuses a conflicting device and engine before it writes the site', async () => {
  const { file, run } = setUp();
  await expect(run({ device: 'webgpu', engine: 'pytorch' })).rejects.toThrow('is a device of the embedded engine');
  expect(existsSync(file)).toBe(false);
});

it('accepts the same answers again, as after a crash, and refuses others', async () => {
  const { file, run } = setUp();
  await run({});
  const written = readFileSync(file, 'utf8');
  await run({});
  await expect(run({ lat: '49' })).rejects.toThrow('already exists, with other settings');
  expect(readFileSync(file, 'utf8')).toBe(written);
});
