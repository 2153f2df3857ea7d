import { type BenchOptions, runSections } from '../common/sections.ts';
import { frameworks } from './frameworks.ts';
import { secureSums } from './secure-sum.ts';

/** Measures the overhead of secure aggregation. `--only frameworks` compares with Flower and NVFLARE instead. */
export function federated(options: BenchOptions): Promise<boolean> {
  if (options.only.includes('frameworks')) return frameworks(options);
  return runSections('federated', [{ id: 'secure-sum', figures: async ({ short }) => secureSums(short) }], options);
}
