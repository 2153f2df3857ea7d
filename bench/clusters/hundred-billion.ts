/**
 * The share of time that four sites compute when they train 100 B parameters, in the simulator. It runs the real state
 * machines, and encodes, uploads, merges, downloads and decodes one after the other, so it gives no credit for their
 * overlap. The machines' rates are those of `src/api/plan/measured-rates.ts`, or of the section `worker` if that ran first.
 */

import { BANDWIDTH_EFFICIENCY } from '../../src/api/plan/exchange.ts';
import { RANK_VALUES_PER_S, WORKER_VALUES_PER_S } from '../../src/api/plan/measured-rates.ts';
import { simulateWorld } from '../../src/api/simulate/simulation.ts';
import { STRATEGIES } from '../../src/exchange/outer/strategies.ts';
import type { Figure } from '../common/figures.ts';
import { UPDATES, WORKERS } from './worker.ts';

const PARAMETERS = 100e9;
const [RANKS, FLOP_PER_S] = [64, 400e12];
const [INNER_STEPS, TOKENS_PER_STEP, ROUNDS] = [100, 1e6, 10];
const LINK_BITS_PER_S = BANDWIDTH_EFFICIENCY * 10e9;
const TARGET_PERCENT = 85;

/** @param ranks that share the encoding @param mergeValuesPerS update values, of all workers together */
function computingPercent(ranks: number, mergeValuesPerS: number): number {
  const shape = { islands: UPDATES, steps: ROUNDS * INNER_STEPS, inner: 'adamw' } as const;
  const onRanksMs = (valuesPerS: number): number => (1000 * PARAMETERS) / ranks / valuesPerS;
  const { islands, status, reason } = simulateWorld({
    run: {
      outer: { ...STRATEGIES.diloco(shape), innerSteps: INNER_STEPS, upCodec: 'int4', downCodec: 'int4' },
      ...{ steps: shape.steps, parameters: PARAMETERS, tokensPerStep: TOKENS_PER_STEP, leaseMs: 3_600_000 },
    },
    // The bucket keeps up with all sites.
    host: {
      ...{ upBitsPerS: UPDATES * LINK_BITS_PER_S, downBitsPerS: UPDATES * LINK_BITS_PER_S },
      mergeMs: (1000 * UPDATES * PARAMETERS) / mergeValuesPerS,
    },
    islands: Array.from({ length: UPDATES }, (_, i) => ({
      name: `site-${i}`,
      stepMs: (1000 * 6 * PARAMETERS * TOKENS_PER_STEP) / (RANKS * FLOP_PER_S),
      ...{ upBitsPerS: LINK_BITS_PER_S, downBitsPerS: LINK_BITS_PER_S, roundTripMs: 80 },
      exchange: { packMs: onRanksMs(RANK_VALUES_PER_S.encode), openMs: 0, takeMs: onRanksMs(RANK_VALUES_PER_S.decode) },
    })),
  });
  if (status !== 'finished') throw new Error(`the simulated run is ${status}: ${reason}`);
  // Between an island's first and last step lies one exchange fewer than there are rounds.
  const share = Math.min(...islands.map(({ computingShare }) => computingShare));
  return 100 / (1 + ((1 / share - 1) * ROUNDS) / (ROUNDS - 1));
}

/** @param measured the figures of the earlier sections */
export function hundredBillion(measured: readonly Figure[]): readonly Figure[] {
  const [take, merge] = ['take', 'merge'].map((step) =>
    measured.find(({ id }) => id === `clusters.worker.${step}-rate`),
  );
  const workerValuesPerS = take && merge ? 1e6 / (1 / take.value + 1 / merge.value) : WORKER_VALUES_PER_S;
  const value = computingPercent(RANKS, WORKERS * workerValuesPerS);
  const rate = `${Math.round(workerValuesPerS / 1e6)} M values/s (${take ? 'just measured' : 'as recorded'})`;
  return [
    {
      ...{ id: 'clusters.100b', value, unit: '%', target: `≥ ${TARGET_PERCENT}`, met: value >= TARGET_PERCENT },
      note: `simulated: ${UPDATES} sites of ${RANKS} GPUs at 10 Gbit/s, ${WORKERS} workers at ${rate}`,
    },
    {
      ...{ id: 'clusters.100b.without-slices', value: computingPercent(1, workerValuesPerS), unit: '%' },
      ...{ target: null, met: null, note: 'simulated: the same rates, on one rank per site and one merge thread' },
    },
  ];
}
