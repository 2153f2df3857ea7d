import path from 'node:path';
import { FigureCache } from '../common/figure-cache.ts';
import { type Figure, publish } from '../common/figures.ts';
import { examplePrivacy } from './example-privacy.ts';
import { PARTS } from './learning.ts';
import { secureSums } from './secure-sum.ts';

/**
 * Measures the overhead of secure aggregation and DP-SGD. `--only PART` runs a simulated federated learning experiment
 * instead.
 */
export async function federated({
  short,
  json,
  only,
}: {
  readonly short: boolean;
  readonly json: string | undefined;
  readonly only: readonly string[];
}): Promise<boolean> {
  const startedAt = new Date();
  if (only.length === 0)
    publish('federated', startedAt, [...secureSums(short), ...(await examplePrivacy(short))], json);
  else publish('federated', startedAt, await partsOf(only), json);
  return true;
}

async function partsOf(only: readonly string[]): Promise<readonly Figure[]> {
  const cache = new FigureCache(path.resolve(import.meta.dirname, '../../.heliotrope/federated.jsonl'));
  const figures: Figure[] = [];
  for (const part of only) {
    const measure = PARTS[part];
    if (measure === undefined) throw new Error(`Unknown part ${part}. Choose one of: ${Object.keys(PARTS).join(', ')}`);
    figures.push(...(await cache.of(part, measure)));
  }
  return figures;
}
