import type { OuterSettings } from '../../../src/outer/settings.ts';
import { STRATEGIES } from '../../../src/outer/strategies.ts';
import { seeded } from '../../../test/energy/schedule/islands.ts';
import { Learning } from './learning.ts';
import {
  allAvailableClients,
  atRandom,
  likeFedZero,
  likeOort,
  MAX_EPOCHS,
  MIN_EPOCHS,
  PER_ROUND,
  type Selection,
  simulateClientRound,
} from './rounds.ts';
import { MINUTES, type World } from './world.ts';

const FEDAVG = STRATEGIES.fedavg({ islands: PER_ROUND, steps: 1, inner: 'sgd' });

/** The default outer optimizer settings for islands that use Muon (docs/design/decisions.md). */
const OURS = { rate: 0.8, momentum: 0.7 };

export interface SelectionMethod {
  readonly select: (random: () => number) => Selection;
  /** A round ends when this many clients have trained the minimum epochs; null means all selected clients. */
  readonly quorum: number | null;
  /** Maximum epochs per client and round. */
  readonly mostEpochs: number;
  readonly keepsParts: boolean;
  /** Overrides of FedAvg's outer settings. */
  readonly outer: Partial<OuterSettings>;
}

export const SELECTION_METHODS = {
  random: { select: atRandom, quorum: null, mostEpochs: MAX_EPOCHS, keepsParts: false, outer: {} },
  oort: { select: likeOort, quorum: null, mostEpochs: MAX_EPOCHS, keepsParts: false, outer: {} },
  fedzero: { select: likeFedZero, quorum: null, mostEpochs: MAX_EPOCHS, keepsParts: false, outer: {} },
  'fedzero-ours': { select: likeFedZero, quorum: null, mostEpochs: MAX_EPOCHS, keepsParts: false, outer: OURS },
  ours: { select: () => allAvailableClients, quorum: PER_ROUND, mostEpochs: MIN_EPOCHS, keepsParts: true, outer: OURS },
} as const satisfies Record<string, SelectionMethod>;

export interface Outcome {
  /** Time to reach the target accuracy; the full week if it was not reached. */
  readonly hours: number;
  readonly kWh: number;
  readonly reached: boolean;
  readonly rounds: number;
  readonly accuracy: number;
}

/** Trains until the smoothed accuracy reaches `target`. */
export async function runToTarget(
  world: World,
  { select, quorum, mostEpochs, keepsParts, outer }: SelectionMethod,
  target: number,
): Promise<Outcome> {
  const learning = await Learning.create(world.clients.length, world.seed, { ...FEDAVG, ...outer });
  const choose = select(seeded(world.seed));
  let [minute, usedWh, rounds, accuracy] = [0, 0, 0, 0];
  try {
    while (minute < MINUTES && accuracy < target) {
      const members = choose(world, minute, learning.utility);
      if (members.length === 0) {
        minute++;
        continue;
      }
      const round = simulateClientRound(world, minute, members, {
        quorum: quorum ?? members.length,
        mostEpochs,
        keepsParts,
      });
      minute += Math.max(1, round.minutes);
      usedWh += round.usedWh;
      await learning.merge(round.work);
      rounds++;
      // Moving average over about five merges, so that one lucky merge does not end the run.
      accuracy += ((await learning.accuracy()) - accuracy) / Math.min(rounds, 5);
    }
  } finally {
    await learning.release();
  }
  return { hours: minute / 60, kWh: usedWh / 1000, reached: accuracy >= target, rounds, accuracy };
}
