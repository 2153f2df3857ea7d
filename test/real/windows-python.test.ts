/** The Python island on the Windows builds of Python and PyTorch. Needs scripts/install/wine.mjs and wine-python.mjs. */
import { spawn, spawnSync } from 'node:child_process';
import { closeSync, openSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { hasWine, WINE } from '../../scripts/install/wine.mjs';
import { hasWindowsPython, WINDOWS_PYTHON } from '../../scripts/install/wine-python.mjs';
import { ROOT, type Running, scratch, start, tinyRun } from '../e2e/command.ts';

const SLOWLY = { timeout: 400_000, interval: 200 };
const windowsPath = (file: string): string => `Z:${file.replaceAll('/', '\\')}`;

describe.skipIf(!hasWine() || !hasWindowsPython())('Python on Windows', { timeout: 900_000 }, () => {
  let root: string;
  let host: Running | undefined;
  let count = 0;
  const environment = (): NodeJS.ProcessEnv => ({
    ...WINE.environment,
    // Wine's C runtime lacks the complex functions that NumPy needs, so use the one that comes with Python.
    WINEDLLOVERRIDES: `${WINE.environment.WINEDLLOVERRIDES};ucrtbase=n,b`,
    // Wine cannot tell OpenMP the processor topology.
    KMP_AFFINITY: 'disabled',
    HOME: root,
    HELIOTROPE_HOME: windowsPath(path.join(root, 'Zoë 太陽')),
    PYTHONPATH: windowsPath(path.join(ROOT, 'python/src')),
    PYTHONPYCACHEPREFIX: 'C:\\python-cache',
  });

  beforeEach(() => {
    root = scratch();
  });
  afterEach(async () => {
    spawnSync(WINE.server, ['--kill'], { env: environment() });
    host?.child.kill('SIGKILL');
    await host?.done;
    rmSync(root, { recursive: true, force: true, maxRetries: 5 });
  });

  function python(...args: string[]) {
    const log = path.join(root, `output-${count++}`);
    const output = openSync(log, 'a');
    const options = { cwd: path.join(ROOT, 'python'), env: environment(), detached: true };
    const child = spawn(WINE.program, [WINDOWS_PYTHON, ...args], { ...options, stdio: ['ignore', output, output] });
    closeSync(output);
    const text = (): string => readFileSync(log, 'utf8');
    const exited = new Promise<number | null>((resolve) => child.once('exit', resolve));
    return {
      text,
      hasEnded: () => child.exitCode !== null,
      async ends(status: number): Promise<string> {
        expect(await exited, text()).toBe(status);
        return text();
      },
      /** Like a console, Wine passes this to each process of the group as CTRL_C_EVENT. */
      pressCtrlC: () => process.kill(-child.pid!, 'SIGINT'),
    };
  }

  it('passes the tests of the platform layer', async () => {
    await python('-m', 'pytest', '-p', 'no:cacheprovider', 'tests/test_platform.py').ends(0);
  });

  it('an island trains for a Linux host, leaves on Ctrl-C, and rejoins to finish the run', async () => {
    const file = tinyRun(root, 'linux', { islands: 1, stop: { steps: 400 } });
    host = start(['serve', file, '--port', '0', '--no-lan'], root);
    await host.said(/join '.*'/);
    const link = /join '(.*)'/.exec(host.stderr())![1]!;
    const join = () => python('-m', 'heliotrope', 'join', link, '--threads', '1');

    const first = join();
    await expect.poll(() => first.hasEnded() || /sent [\d.]+ kB/.test(host!.stderr()), SLOWLY).toBe(true);
    expect(first.hasEnded(), first.text()).toBe(false);
    first.pressCtrlC();
    expect(await first.ends(130)).toContain('stopped; run the same command to rejoin');

    const output = await join().ends(0);
    expect(output).toMatch(/training from step [1-9]/);
    expect(output).toContain('the run is over for this island: finished');
    await host.said('finished: validation loss');
  });
});
