import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import type { Plan } from '../../src/api/launch/estimate/dry-run.ts';
import { planLines } from '../../src/cli/common/estimate-text.ts';
import type { Finding } from '../../src/cli/doctor/finding.ts';
import { ROOT, run, runWarm, scratch, tinyRun } from './command.ts';

describe('auxiliary commands', () => {
  const folder = scratch();

  it('train --dry-run prints the plan and creates no run', async () => {
    const file = tinyRun(folder, 'plan', {
      model: { architecture: 'gpt2', layers: 2, width: 64, heads: 4 },
      tokenizer: { vocabularySize: 512 },
      stop: { steps: 105 },
      islands: 9,
    });
    const { status, stdout } = await runWarm(['train', file, '--dry-run', '--json'], folder);
    expect(status).toBe(0);
    const plan = JSON.parse(stdout) as Plan;
    expect(plan).toMatchObject({
      islands: 9,
      parameters: 136_960,
      merges: 11,
      // 0.25 bytes per parameter plus one scale per 256 parameters, for both upload and download.
      bytesPerMerge: 2 * (136_960 / 4 + (4 * 136_960) / 256),
      bytesPerIslandDataParallel: 8 * 136_960 * 105,
    });
    expect(plan.tokens).toBe(105 * 4 * 64 * 9);
    expect(plan.timeS).toBeGreaterThan(0);
    const textOf = (islands: number) =>
      planLines({ ...plan, islands, defaults: [], warnings: [] }, String, 80).join('\n');
    expect(textOf(9)).toMatch(/on 9 islands.*11 merges/s);
    expect(textOf(1)).not.toMatch(/island|merge|data-parallel/);
    expect(
      Math.max(
        ...textOf(9)
          .split('\n')
          .map((line) => line.length),
      ),
    ).toBeLessThanOrEqual(80);
    expect(plan.warnings.join(' ')).toMatch(
      /not a multiple of outer\.innerSteps 10: the last round has only 5 steps.*9 islands: beyond 8/,
    );
    expect(spawnSync('ls', [path.join(folder, 'runs')]).status).not.toBe(0);
  });

  it('doctor finds the CPU execution provider and measures its throughput', async () => {
    const { status, stdout } = await run(['doctor', '--json'], folder);
    const { findings } = JSON.parse(stdout) as { findings: readonly Finding[] };
    expect(findings.find((f) => f.name === 'ONNX Runtime')?.found).toContain('cpu');
    expect(findings.filter((f) => /^\d[\d,]* tokens\/s/.test(f.found)).length).toBeGreaterThan(0);
    expect(status).toBe(findings.every((f) => f.ok) ? 0 : 1);
  });

  it('completion completes commands and options in bash', async () => {
    const { stdout } = await run(['completion', 'bash'], folder);
    const complete = (line: string): string =>
      spawnSync(
        'bash',
        [
          '-c',
          `${stdout}\nCOMP_WORDS=(${line} ''); COMP_CWORD=$((\${#COMP_WORDS[@]} - 1)); COMP_WORDS[COMP_CWORD]="$1"; _heliotrope; echo "\${COMPREPLY[@]}"`,
          'bash',
          line === 'heliotrope' ? 'tra' : '--res',
        ],
        { encoding: 'utf8', cwd: scratch() },
      ).stdout.trim();
    expect(complete('heliotrope')).toBe('train');
    expect(complete('heliotrope train')).toBe('--resume');
    for (const shell of ['zsh', 'fish', 'powershell'])
      expect((await run(['completion', shell], folder)).stdout).toContain('heliotrope');
    expect((await run(['completion', 'tcsh'], folder)).status).toBe(2);
  });

  it('the installed binary finds Node and prints its version', () => {
    const { stdout, status } = spawnSync(path.join(ROOT, 'bin/heliotrope.mjs'), ['--version'], { encoding: 'utf8' });
    expect([status, stdout.trim()]).toEqual([0, expect.stringMatching(/^\d+\.\d+\.\d+$/)]);
  });

  it('runs suggests how to start when the folder is empty', async () => {
    expect((await run(['runs'], scratch())).stdout).toContain('heliotrope train RUN.yaml');
    expect((await run(['runs', 'list'], scratch())).stdout).toContain('heliotrope train RUN.yaml');
  });
});
