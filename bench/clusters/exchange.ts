import { compact } from '../../src/util/format.ts';
import { median } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { Deployment } from './deployment.ts';
import { allReduce, jobOf, parametersOf, train } from './python-islands.ts';

const MERGES = 4;
const TARGET = 1.5;

/** The time for which a merge blocks training, with the default codecs, beside an uncompressed all-reduce. */
export const exchange: Section = {
  id: 'exchange',
  async figures({ short }) {
    const islands = { layers: short ? 2 : 16, width: 4_096, ranks: [1, 1] };
    const [reduced] = await allReduce(islands, MERGES);
    const [merged] = await Deployment.with({ job: jobOf(islands, MERGES) }, (host) => train(islands, host));
    // The first merge allocates, and the last one also saves the model.
    const middle = (seconds: readonly number[]): number => median(seconds.slice(1, -1));
    const [blockedS, glooS] = [middle(merged!.stepsS.filter((_, step) => step % 2 === 1)), middle(reduced!.stepsS)];
    const value = blockedS / glooS;
    const note = `${compact(parametersOf(islands))} parameters; two islands and the host share the cores, over loopback`;
    const seconds = (id: string, value: number) =>
      ({ id: `clusters.exchange.${id}`, value, unit: 's', target: null, met: null, note }) as const;
    return [
      {
        ...{ id: 'clusters.exchange', value, unit: '× all-reduce', note },
        ...{ target: `≤ ${TARGET} at 268 M`, met: short ? null : value <= TARGET },
      },
      seconds('blocked', blockedS),
      seconds('all-reduce', glooS),
      seconds('join', merged!.joinS),
    ];
  },
};
