import path from 'node:path';
import { FigureCache } from '../common/figure-cache.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';

/**
 * `npm run bench clusters`: the sliced exchange, with merge workers, PostgreSQL and SeaweedFS as real processes on this
 * machine. `--only` selects sections, and an interrupted benchmark resumes at the next section.
 */
const SECTIONS: readonly Section[] = [];

export function clusters(options: BenchOptions): Promise<boolean> {
  const cache = new FigureCache(
    path.join(import.meta.dirname, `../../runs/bench/clusters${options.short ? '-short' : ''}.jsonl`),
  );
  const cached = SECTIONS.map(({ id, figures }) => ({ id, figures: () => cache.of(id, () => figures(options)) }));
  return runSections('clusters', cached, options);
}
