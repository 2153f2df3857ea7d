import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { openSafetensors } from '../../ml/tensor/safetensors-file.ts';
import { orUndefined } from '../../util/attempt.ts';

/** Whether `train` has started the run's islands on this machine. */
export const hasLocalIslands = (folder: string): boolean => existsSync(path.join(folder, 'islands'));

/**
 * The mean step in a checkpoint of a run's local islands. It includes their steps since the last merge, from
 * which they continue.
 *
 * @returns undefined if the run has no local islands, or one of them lacks this checkpoint or cannot read it
 */
export const checkpointStepOf = (folder: string, checkpoint: string): number | undefined =>
  orUndefined(() => {
    const islands = readdirSync(path.join(folder, 'islands'), { withFileTypes: true }).filter((each) =>
      each.isDirectory(),
    );
    const steps = islands.map(({ parentPath, name }) => {
      const file = openSafetensors(path.join(parentPath, name, `checkpoint-${checkpoint}.safetensors`));
      file.close();
      return Number(file.metadata.step);
    });
    const mean = Math.floor(steps.reduce((sum, step) => sum + step, 0) / steps.length);
    return Number.isFinite(mean) ? mean : undefined;
  });
