import { runTrial } from './run-trial.ts';
import type { Trial } from './trial.ts';

/** Worker process of the quality benchmark: runs trials sequentially on one thread. */
process.on('message', async (trial: Trial) => {
  try {
    process.send!(await runTrial(trial));
  } catch (error) {
    process.send!({ error: error instanceof Error ? error.message : String(error) });
  }
});
