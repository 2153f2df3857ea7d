import path from 'node:path';
import { FigureCache } from '../common/figure-cache.ts';
import { publish } from '../common/figures.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { examplePrivacy } from './example-privacy.ts';
import { frameworks } from './frameworks.ts';
import { PARTS } from './learning.ts';
import { secureSums } from './secure-sum.ts';

/**
 * Measures the overhead of secure aggregation and DP-SGD. `--only frameworks` compares with Flower and NVFLARE instead,
 * and any other section runs a simulated federated learning experiment.
 */
export async function federated(options: BenchOptions): Promise<boolean> {
  const { short, json, only } = options;
  if (only.includes('frameworks')) return frameworks(options);
  if (only.length > 0) {
    const cache = new FigureCache(path.resolve(import.meta.dirname, '../../.heliotrope/federated.jsonl'));
    const sections = Object.entries(PARTS).map(([id, measure]) => ({ id, figures: () => cache.of(id, measure) }));
    return runSections('federated', sections, options);
  }
  const startedAt = new Date();
  publish('federated', startedAt, [...secureSums(short), ...(await examplePrivacy(short))], json);
  return true;
}
