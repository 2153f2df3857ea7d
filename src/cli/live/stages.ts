import { duration } from '../../util/format.ts';

/** The longest time without output. */
const REMINDER_MS = 15_000;

/** Runs a long task, printing each stage with the elapsed time, and a reminder while a stage lasts. */
export async function withStages<T>(
  say: (line: string) => void,
  task: (onStage: (stage: string) => void) => Promise<T>,
): Promise<T> {
  const startMs = performance.now();
  const line = (text: string): void => say(`${duration((performance.now() - startMs) / 1_000).padStart(12)}  ${text}`);
  let current: string | undefined;
  let reminder: NodeJS.Timeout | undefined;
  try {
    return await task((stage) => {
      if (stage === current) return;
      current = stage;
      line(stage);
      clearInterval(reminder);
      reminder = setInterval(() => line(`still working (${stage})`), REMINDER_MS);
    });
  } finally {
    clearInterval(reminder);
  }
}
