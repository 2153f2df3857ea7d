import { createHash } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import { HelioError } from '../../../util/errors.ts';

/**
 * The folder for a run's checkpoints within `--state`: that folder itself, unless it holds another run's. The key stays
 * in `--state`, so a site keeps its identity from run to run.
 */
export function runFolderIn(state: string, run: string): string {
  // The host chooses the id, so it must not be able to name a path.
  const name = /^[a-z0-9][\w-]*$/i.test(run) ? run : createHash('sha256').update(run).digest('hex').slice(0, 16);
  const own = path.join(state, 'runs', name);
  if (existsSync(own)) return own;
  const checkpoints = (existsSync(state) ? readdirSync(state) : []).filter((file) =>
    /^checkpoint-.*\.safetensors$/.test(file),
  );
  return checkpoints.some((file) => (runOf(path.join(state, file)) ?? run) !== run) ? own : state;
}

/** Undefined for a damaged checkpoint, which is reported when it is restored. */
function runOf(checkpoint: string): string | undefined {
  try {
    const opened = openSafetensors(checkpoint);
    opened.close();
    return opened.metadata.run;
  } catch (error) {
    if (error instanceof HelioError) return undefined;
    throw error;
  }
}
