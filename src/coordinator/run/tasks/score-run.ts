/** Scores a finished run on its tasks in child processes, so that a crash or a long task cannot affect the host. */

import { fork } from 'node:child_process';
import path from 'node:path';
import type { TaskScore } from '../../../api/schemas/task-scores.ts';
import type { TaskResult } from '../../../ml/inference/score-task.ts';
import { percent } from '../../../util/format.ts';
import type { Say } from '../../../util/notices.ts';
import { sanitized } from '../../../util/terminal-text.ts';

type Result = Omit<TaskResult, 'items'> & { readonly items: number };

export type ScoreMessage =
  | { readonly kind: 'progress'; readonly task: string; readonly share: number }
  | { readonly kind: 'result'; readonly index: number; readonly result: Result }
  | { readonly kind: 'notice'; readonly notice: string }
  | { readonly kind: 'failure'; readonly what: string };

const PROCESS = new URL(`./score-process${import.meta.url.endsWith('.ts') ? '.ts' : '.js'}`, import.meta.url);
/** A process that completes no item for this long is killed. */
const STALL_TIMEOUT_MS = 30 * 60_000;
const PROGRESS_INTERVAL_MS = 60_000;

/** Scores the models in a run folder. A failure, or an abort by `signal`, is a warning and omits only those scores. */
export async function scoreRun(folder: string, say: Say, signal?: AbortSignal): Promise<readonly TaskScore[]> {
  const failures = new Set<string>();
  const warn = (what: string): void => {
    if (!failures.has(what))
      say(
        `warning: task scores are missing; the model is saved, and \`heliotrope eval ${path.basename(folder)} --task FILE\` scores it. ${sanitized(what, 2_000)}`,
        'scoring-failed',
      );
    failures.add(what);
  };
  say('The model is saved. Scoring its tasks, before and after training.');
  // The trained model is first, because its scores matter more if scoring is interrupted.
  const after = await scoreStage(folder, 'after', { say, warn, signal });
  const before = await scoreStage(folder, 'before', { say, warn, signal });
  return [...new Map([...before, ...after])]
    .toSorted(([a], [b]) => a - b)
    .flatMap(([index, { task, metrics, ...setup }]) =>
      metrics.map(({ metric }) => {
        const scoreIn = (results: ReadonlyMap<number, Result>): TaskScore['after'] => {
          const score = results.get(index)?.metrics.find((each) => each.metric === metric);
          return score === undefined ? null : { value: score.value, stderr: score.stderr };
        };
        return { task, metric, ...setup, before: scoreIn(before), after: scoreIn(after) };
      }),
    );
}

interface Output {
  readonly say: Say;
  readonly warn: (what: string) => void;
  readonly signal: AbortSignal | undefined;
}

/** @returns results by the task's index in the run file */
async function scoreStage(
  folder: string,
  stage: 'before' | 'after',
  { say, warn, signal }: Output,
): Promise<ReadonlyMap<number, Result>> {
  const results = new Map<number, Result>();
  const stopped = 'Scoring was interrupted.';
  if (signal?.aborted) {
    warn(stopped);
    return results;
  }
  const child = fork(PROCESS, [folder, stage], { stdio: ['ignore', 'ignore', 'ignore', 'ipc'] });
  const kill = (): void => void child.kill('SIGKILL');
  const stall = setTimeout(kill, STALL_TIMEOUT_MS);
  signal?.addEventListener('abort', kill);
  let shownMs = performance.now();
  child.on('message', (message: ScoreMessage) => {
    stall.refresh();
    if (message.kind === 'result') results.set(message.index, message.result);
    else if (message.kind === 'failure') warn(message.what);
    else if (message.kind === 'notice') say(`Scoring ${stage} training: ${sanitized(message.notice, 2_000)}`);
    else if (performance.now() - shownMs >= PROGRESS_INTERVAL_MS) {
      shownMs = performance.now();
      say(`Scoring ${sanitized(message.task)} ${stage} training: ${percent(message.share)}.`);
    }
  });
  const problem = await new Promise<string | undefined>((resolve) => {
    child.on('error', (error) => resolve(error.message));
    child.once('close', (code, by) =>
      resolve(code === 0 ? undefined : `The scoring process ended with ${by ?? `exit status ${code}`}.`),
    );
  });
  clearTimeout(stall);
  signal?.removeEventListener('abort', kill);
  if (problem !== undefined) warn(signal?.aborted ? stopped : problem);
  return results;
}
