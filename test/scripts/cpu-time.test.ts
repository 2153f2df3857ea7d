import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';

const METER = new URL('../../scripts/test/cpu-time.ts', import.meta.url);

/** Uses the CPU, reports its time according to getrusage(2), and ends when descriptor 3 is closed. */
const BURN = `
  const { logOrphan } = require(${JSON.stringify(fileURLToPath(METER))});
  if (process.argv[1] === 'logs') process.on('exit', logOrphan);
  const used = () => (process.cpuUsage().user + process.cpuUsage().system) / 1e6;
  const socket = new net.Socket({ fd: 3 }).resume();
  for (const end = used() + 0.4; used() < end; );
  socket.write(String(used()));`;

const SCRIPT = `
  import { spawn } from 'node:child_process';
  import { once } from 'node:events';
  import { CpuMeter, chargeTo } from '${METER}';
  const reported = { ended: 0, running: 0, orphans: 0, shared: 0 };
  async function burn(account, shellSuffix = '') {
    const args = ['-c', '"$0" -e "$1" ' + shellSuffix, process.execPath, ${JSON.stringify(BURN)}];
    const child = spawn('sh', args, { stdio: ['ignore', 'ignore', 'inherit', 'pipe'] });
    const [[seconds]] = await Promise.all([once(child.stdio[3], 'data'), shellSuffix && once(child, 'exit')]);
    reported[account] += Number(seconds);
    return child;
  }
  const end = (child) => once(child.stdio[3].end() && child, 'close');
  const files = {
    ended: async () => end(await burn('ended')),
    running: () => burn('running'),
    orphans: async () => [await burn('shared', '&'), await end(await burn('shared', 'logs &'))],
  };
  const meter = new CpuMeter();
  await end(await burn('shared'));
  for (const [file, test] of Object.entries(files)) {
    const stop = chargeTo(file);
    await test();
    stop();
  }
  const { byFile, sharedSeconds } = meter.stop();
  console.log(JSON.stringify({ reported, measured: { ...Object.fromEntries(byFile), shared: sharedSeconds } }));
  process.exit();`;

describe('the CPU meter', () => {
  it("counts each process once: for the file that started it, or as shared if it is an orphan or no file's", async () => {
    const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', SCRIPT]);
    const { reported, measured } = JSON.parse(stdout);
    // A process that is missed or counted twice makes a difference of a whole process.
    for (const name of Object.keys(reported))
      expect(Math.abs(measured[name] - reported[name]), stdout).toBeLessThan(reported.ended / 2);
  });
});
