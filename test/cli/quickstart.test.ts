import { afterEach, describe, expect, it, vi } from 'vitest';
import { secondsPerStep, stepsThatFit } from '../../src/api/launch/estimate/quickstart-length.ts';
import { exampleWithSteps } from '../../src/cli/commands/quickstart.ts';
import { withStages } from '../../src/cli/live/stages.ts';
import { readRunFile } from '../../src/coordinator/config/run-file.ts';
import { openCorpus } from '../shared/open-corpus.ts';

describe("the quickstart's length", () => {
  it('fits three minutes on two cores where 400 steps take 728 CPU seconds', () => {
    const stepS = 728 / 2 / 400;
    expect(stepsThatFit(stepS, 400)).toBe(160);
  });

  it('is the full length on a fast machine, and long enough to learn on a very slow one', () => {
    expect(stepsThatFit(0.01, 400)).toBe(400);
    expect(stepsThatFit(0.01, 500)).toBe(500);
    expect(stepsThatFit(30, 400)).toBe(120);
  });

  it('allows for islands that share a core', () => {
    const on = (cores: number): number => secondsPerStep({ cores, tokensPerS: 10_000 }, 4);
    expect([1, 2, 4, 16].map((cores) => on(cores) / on(4))).toEqual([4, 2, 1, 1]);
  });

  it.each(['quickstart', 'quickstart-sun', 'quickstart-alone', 'quickstart-synchronous'])(
    'changes neither the model nor the text of %s',
    (name) => {
      const { job: full } = readRunFile(`examples/${name}.yaml`);
      const { job, folder } = readRunFile(exampleWithSteps(`${name}.yaml`, 120));
      expect(job).toMatchObject({ name, model: full.model, islands: full.islands, stop: { steps: 120 } });
      const { paths } = job.data as { paths: readonly string[] };
      expect(openCorpus(paths, folder, 0.1).training.bytes).toBe(
        openCorpus(['data/austen/*.txt'], '.', 0.1).training.bytes,
      );
    },
  );
});

describe('a dry run', () => {
  afterEach(() => vi.useRealTimers());

  it('is never silent for more than 15 seconds, and prints nothing after its end', async () => {
    vi.useFakeTimers();
    const lines: string[] = [];
    await withStages(
      (line) => lines.push(line.trim()),
      async (onStage) => {
        onStage('loading');
        await vi.advanceTimersByTimeAsync(31_000);
        onStage('training');
        await vi.advanceTimersByTimeAsync(14_000);
      },
    );
    await vi.advanceTimersByTimeAsync(60_000);
    expect(lines).toEqual([
      '0.0 s  loading',
      '15 s  still working (loading)',
      '30 s  still working (loading)',
      '31 s  training',
    ]);
  });
});
