import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { expect, it } from 'vitest';
import { descendantsCpuS } from '../../bench/sft/cpu-time.ts';

it.runIf(process.platform === 'linux')("counts a grandchild's CPU time while it runs and after it ends", async () => {
  const spin = 'while (process.cpuUsage().user < 3e5); console.log(); process.stdin.resume()';
  const startS = descendantsCpuS();
  const shell = spawn('sh', ['-c', '"$0" -e "$1"; true', process.execPath, spin]);
  await once(shell.stdout, 'data');
  const runningS = descendantsCpuS() - startS;
  shell.stdin.end();
  await once(shell, 'exit');
  // The kernel rounds down to ticks of 0.01 s.
  expect(Math.min(runningS, descendantsCpuS() - startS)).toBeGreaterThan(0.28);
});
