/** The inference process. `model-runner.ts` starts it at a low priority and sends it one task at a time. */
import { rmSync, writeFileSync } from 'node:fs';
import { writeModel } from '../../ml/artifacts/model/export-model.ts';
import { explainAllocationFailure } from '../../ml/engine/machine-memory.ts';
import { HelioError } from '../../util/errors.ts';
import { predictExample } from './predict-example.ts';
import type { Reply, Request, Task } from './tasks.ts';
import { TextGeneration } from './text-generation.ts';

const scratch = process.argv[2]!;
const generation = new TextGeneration(scratch);
let cancel = new AbortController();

/** Sending fails only if the host has exited. */
const send = (reply: Reply): void => void process.send!(reply, () => {});

async function perform(task: Task): Promise<unknown> {
  switch (task.kind) {
    case 'generate':
      return generation.run(task, send, cancel.signal);
    case 'predict':
      return predictExample(task.weights, task.example, scratch);
    case 'export':
      return writeModel(task.weights.folder, task.options, task.weights.folder, () => {});
  }
}

function explained(error: unknown): HelioError {
  if (error instanceof HelioError) return error;
  const what = `Running the model failed: ${error instanceof Error ? error.message : String(error)}.`;
  return explainAllocationFailure(error) ?? new HelioError('HELIO-5003', what, 'Try again, or report this error.');
}

process.on('message', (request: Request) => {
  if (request.kind === 'cancel') return cancel.abort();
  cancel = new AbortController();
  perform(request).then(
    (value) => send({ kind: 'result', value }),
    (error: unknown) => send({ kind: 'error', ...explained(error).toJSON() }),
  );
});

function exit(): never {
  rmSync(scratch, { recursive: true, force: true });
  process.exit();
}
process.on('disconnect', exit);
if (!process.connected) exit();

try {
  // If memory runs out, Linux then kills this process rather than the coordinator or an island.
  writeFileSync('/proc/self/oom_score_adj', '1000', { flag: 'r+' });
} catch {
  // Other systems have no such setting.
}
