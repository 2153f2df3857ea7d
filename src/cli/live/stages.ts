import { duration } from '../../util/format.ts';
import { lineOf, type Notice, type NoticeCode } from '../../util/notices.ts';

/** The longest time without output. */
const REMINDER_MS = 15_000;

/** Runs a long task, printing each stage with the elapsed time, and a reminder while a stage lasts. */
export async function withStages<T>(
  say: (line: string, notice: Notice) => void,
  task: (onStage: (stage: string) => void) => Promise<T>,
): Promise<T> {
  const startMs = performance.now();
  const line = (sentence: string, code?: NoticeCode): void => {
    const notice = { prefix: `${duration((performance.now() - startMs) / 1_000).padStart(12)}  `, sentence, code };
    say(lineOf(notice), notice);
  };
  let current: string | undefined;
  let reminder: NodeJS.Timeout | undefined;
  try {
    return await task((stage) => {
      if (stage === current) return;
      current = stage;
      line(stage, 'stage');
      clearInterval(reminder);
      reminder = setInterval(() => line(`still working (${stage})`), REMINDER_MS);
    });
  } finally {
    clearInterval(reminder);
  }
}
