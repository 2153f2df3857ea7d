/** Times one `heliotrope train` as a user runs it, with empty caches. */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { streamMetrics } from '../../src/coordinator/run-folder/metrics-file.ts';
import type { Product } from '../race/workspace.ts';

export interface Training {
  readonly summary: Summary;
  readonly wallS: number;
  /** Until the first island has loaded the model. */
  readonly startS: number;
  /** After the last merge. */
  readonly endS: number;
  /** The first and the last time of the steps after the warm-up, since 1970. */
  readonly steadyMs: readonly [number, number];
  /** Of all islands in that time, which includes merges, validations and checkpoints. */
  readonly targetsPerS: number;
  /** What the command printed besides its summary. */
  readonly printed: string;
}

/** The first quarter of a run, for every contender. Compilation falls into it. */
export const warmUpOf = (steps: number): number => Math.floor(steps / 4);

/** @param parent the run's folder is created in it, and removed at the end */
export async function train(
  { command: [program, ...first] }: Product,
  python: string,
  parent: string,
  args: readonly string[],
): Promise<Training> {
  const cwd = mkdtempSync(path.join(parent, 'train-'));
  const env = { ...process.env, HELIOTROPE_HOME: path.join(cwd, 'home'), HELIOTROPE_PYTHON: python };
  try {
    const beganMs = Date.now();
    const all = [...first, 'train', ...args, '--name', 'bench', '--json'];
    const { stdout, stderr: printed } = await promisify(execFile)(program!, all, { cwd, env });
    const [endedMs, summary] = [Date.now(), JSON.parse(stdout) as Summary];
    if (summary.status !== 'finished') throw new Error(`The run ended early: ${summary.reason}`);
    const records = await Array.fromAsync(streamMetrics(path.join(cwd, 'runs/bench')));
    const timeOf = ({ atS }: LiveRecord): number => Date.parse(summary.startedAt) + 1000 * atS;
    const loaded = records.find((each) => each.kind === 'island' && each.status === 'training')!;
    const steady = records.flatMap((each) =>
      each.kind === 'progress' && each.progress.step >= warmUpOf(summary.steps) ? [each] : [],
    );
    const spans = [...Map.groupBy(steady, ({ island }) => island).values()].map((own) => {
      const [from, to] = [own[0]!, own.find(({ progress }) => progress.step === own.at(-1)!.progress.step)!];
      return { from, to, targetsPerS: (to.progress.tokens - from.progress.tokens) / (to.atS - from.atS) };
    });
    return {
      ...{ summary, printed, wallS: (endedMs - beganMs) / 1000, startS: (timeOf(loaded) - beganMs) / 1000 },
      endS: (endedMs - timeOf(records.findLast(({ kind }) => kind === 'merge')!)) / 1000,
      steadyMs: [Math.min(...spans.map(({ from }) => timeOf(from))), Math.max(...spans.map(({ to }) => timeOf(to)))],
      targetsPerS: spans.reduce((sum, { targetsPerS }) => sum + targetsPerS, 0),
    };
  } finally {
    rmSync(cwd, { recursive: true, force: true });
  }
}

export function lossOf({ summary }: Training): string {
  const { before, after } = summary.validationLoss;
  return `validation loss ${before?.toFixed(4)} → ${after?.toFixed(4)}`;
}

/** The arguments that fine-tune the base of the inputs on their chats. */
export const onChats = (folder: string, steps: number, ...settings: readonly string[]): readonly string[] => [
  ...['--model', path.join(folder, 'base'), '--data', path.join(folder, 'chats.jsonl'), '--steps', String(steps)],
  ...['--engine', 'pytorch', ...settings.flatMap((each) => ['--set', each])],
];
