import { readPreparationFile } from '../../../coordinator/run-folder/preparation-file.ts';
import type { ExamplePreparation } from '../../../data/loading/run-data.ts';
import { HelioError } from '../../../util/errors.ts';

/** The preprocessing of a saved table or image model. */
export function readPreparation(folder: string): ExamplePreparation {
  const preparation = readPreparationFile(folder);
  if (preparation === undefined)
    throw new HelioError('HELIO-3001', `${folder} has no preparation.json.`, 'Restore the folder from a backup.');
  return preparation as ExamplePreparation;
}

export function withoutTargetScaling(preparation: ExamplePreparation): ExamplePreparation {
  if (preparation.kind === 'images') return preparation;
  const { targetScaling: _, ...unscaled } = preparation;
  return unscaled;
}
