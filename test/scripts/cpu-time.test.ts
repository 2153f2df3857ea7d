import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';

const BURN_SECONDS = 0.3;
/** Each of the four CPU times in /proc is rounded down to 10 ms. */
const MIN_SECONDS = BURN_SECONDS - 0.08;

/** Uses the CPU until getrusage(2) reports BURN_SECONDS, says so, and ends when descriptor 3 is closed. */
const BURN = `
  const used = () => Object.values(process.cpuUsage()).reduce((a, b) => a + b) / 1e6;
  while (used() < ${BURN_SECONDS});
  new net.Socket({ fd: 3 }).resume().write('done');`;

const SCRIPT = `
  import { spawn } from 'node:child_process';
  import { once } from 'node:events';
  import { CpuMeter, chargeTo } from '${new URL('../../scripts/test/cpu-time.ts', import.meta.url)}';
  async function burn(shellSuffix = '') {
    const args = ['-c', '"$0" -e "$1" ' + shellSuffix, process.execPath, ${JSON.stringify(BURN)}];
    const child = spawn('sh', args, { stdio: ['ignore', 'ignore', 'inherit', 'pipe'] });
    await Promise.all([once(child.stdio[3], 'data'), shellSuffix && once(child, 'exit')]);
    return child;
  }
  const end = (child) => once(child.stdio[3].end() && child, 'exit');
  const files = { ended: async () => end(await burn()), running: burn, orphan: () => burn('&'), idle() {} };
  const meter = new CpuMeter();
  await end(await burn());
  for (const [file, test] of Object.entries(files)) {
    const stop = chargeTo(file);
    await test();
    stop();
  }
  const { byFile, sharedSeconds } = meter.stop();
  console.log(JSON.stringify({ ...Object.fromEntries(byFile), shared: sharedSeconds }));
  process.exit();`;

describe('the CPU meter', () => {
  it('charges each process once: to the file during which it ran, or else to the shared time', async () => {
    const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', SCRIPT]);
    const seconds = JSON.parse(stdout);
    for (const name of ['ended', 'running', 'orphan', 'shared']) {
      expect(seconds[name], name).toBeGreaterThan(MIN_SECONDS);
      expect(seconds[name], name).toBeLessThan(BURN_SECONDS + MIN_SECONDS);
    }
    expect(seconds.idle).toBeLessThan(MIN_SECONDS);
  });
});
