import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { describe, expect, it } from 'vitest';
import { descendantsCpuS } from '../../bench/sft/cpu-time.ts';
import { lossGap, type Training, timeToLoss } from '../../bench/sft/report.ts';

function training(epochS: number, losses: readonly number[]): Training {
  const curve = losses.map((loss, i) => ({ step: i + 1, loss, tokens: 1, cpuS: (i + 1) * epochS }));
  return { curve, cpuS: losses.length * epochS, trained: 1, note: '' };
}

describe('bench sft', () => {
  const trl = training(100, [3, 2, 2.5]);

  it("compares our first validation at TRL's best loss with the time of that checkpoint", () => {
    expect(timeToLoss(training(50, [2.1, 2, 1]), trl)).toMatchObject({ value: 0.5, met: true });
    expect(timeToLoss(training(50, [3, 2.1, 1]), trl)).toMatchObject({ value: 0.75, met: false });
  });

  it('misses the time target if the loss is never reached, however fast the run is', () => {
    expect(timeToLoss(training(1, [3, 2.001]), trl)).toMatchObject({ value: Number.POSITIVE_INFINITY, met: false });
  });

  it('weights the test loss by tokens', () => {
    const targets = [1, 99];
    const gap = lossGap({ losses: [3, 99], targets }, { losses: [1, 99], targets });
    expect(gap).toMatchObject({ value: expect.closeTo(2), met: false });
  });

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
});
