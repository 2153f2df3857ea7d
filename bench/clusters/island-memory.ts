import { compact } from '../../src/util/format.ts';
import type { Section } from '../common/sections.ts';
import { Deployment } from './deployment.ts';
import { jobOf, parametersOf, train } from './python-islands.ts';

const MERGES = 3;
const TARGET = 1.25;

/**
 * The resident memory that joining a run adds to the fullest of four FSDP2 ranks, sampled until it leaves. This includes
 * buffers, and on rank 0 the whole exchange process with its interpreter, so a small model gives a higher figure.
 */
export const islandMemory: Section = {
  id: 'island-memory',
  async figures({ short }) {
    const islands = { layers: short ? 16 : 64, width: 2_048, ranks: [4] };
    const [result] = await Deployment.with({ job: jobOf(islands, MERGES) }, (host) => train(islands, host));
    const copies = result!.peakBytes.map((bytes) => bytes / (4 * parametersOf(islands)));
    const value = Math.max(...copies);
    return [
      {
        ...{ id: 'clusters.island-memory', value, unit: 'float32 copies' },
        ...{ target: `≤ ${TARGET} at 268 M`, met: short ? null : value <= TARGET },
        note: `${compact(parametersOf(islands))} parameters; by rank: ${copies.map((each) => each.toFixed(2)).join(', ')}`,
      },
    ];
  },
};
