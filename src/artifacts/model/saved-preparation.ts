import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { ExamplePreparation } from '../../data-loading/run-data.ts';
import { HelioError } from '../../util/errors.ts';

/** The preprocessing of a saved table or image model. */
export function readPreparation(folder: string): ExamplePreparation {
  const file = path.join(folder, 'preparation.json');
  if (!existsSync(file))
    throw new HelioError('HELIO-3001', `${folder} has no preparation.json.`, 'Restore the folder from a backup.');
  return JSON.parse(readFileSync(file, 'utf8')) as ExamplePreparation;
}

export function withoutTargetScaling(preparation: ExamplePreparation): ExamplePreparation {
  if (preparation.kind !== 'table') return preparation;
  const { targetScaling: _, ...unscaled } = preparation;
  return unscaled;
}
