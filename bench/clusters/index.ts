import path from 'node:path';
import { FigureCache } from '../common/figure-cache.ts';
import type { Figure } from '../common/figures.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { coordinatorMemory } from './coordinator-memory.ts';
import { exchange } from './exchange.ts';
import { faults } from './faults.ts';
import { hundredBillion } from './hundred-billion.ts';
import { islandMemory } from './island-memory.ts';
import { sameResult } from './same-result.ts';
import { worker } from './worker.ts';

/**
 * `npm run bench clusters`: the sliced exchange, with merge workers, PostgreSQL and SeaweedFS as real processes on this
 * machine. `--only` selects sections, and an interrupted benchmark resumes at the next section.
 */
const SECTIONS: readonly Section[] = [exchange, islandMemory, sameResult, faults, coordinatorMemory, worker];

export function clusters(options: BenchOptions): Promise<boolean> {
  const cache = new FigureCache(
    path.join(import.meta.dirname, `../../runs/bench/clusters${options.short ? '-short' : ''}.jsonl`),
  );
  // The handlers of `exit` kill the processes of a section.
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));
  const measured: Figure[] = [];
  const cached = SECTIONS.map(({ id, figures }) => ({
    id,
    async figures() {
      const own = await cache.of(id, () => figures(options));
      measured.push(...own);
      return own;
    },
  }));
  return runSections('clusters', [...cached, { id: '100b', figures: async () => hundredBillion(measured) }], options);
}
