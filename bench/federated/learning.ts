import { STRATEGIES } from '../../src/outer/strategies.ts';
import type { Partitioning } from '../../src/simulate/learning/partition.ts';
import type { Figure } from '../common/figures.ts';
import { epsilons } from './epsilon.ts';
import { type Federation, type Learned, learn } from './federation.ts';

/** Federated learning experiments in the simulator. Select each with `--only`. */
export const PARTS: Readonly<Record<string, () => Promise<readonly Figure[]>>> = {
  iid: () => roundsTo97('iid', { kind: 'iid' }, 87, [0.1, 0.215]),
  shards: () => roundsTo97('shards', { kind: 'shards', each: 2 }, 664, [0.1]),
  skew,
  stragglers,
  clients,
  epsilon: epsilons,
};

/**
 * McMahan et al. 2017, table 1: 2NN with E = 1, B = 10, C = 0.1. As in the paper, the learning rate is chosen by grid
 * search.
 */
async function roundsTo97(
  name: string,
  dealing: Partitioning,
  paper: number,
  rates: readonly number[],
): Promise<readonly Figure[]> {
  let best: { readonly rate: number; readonly rounds: number } | undefined;
  for (const rate of rates) {
    // Stop as soon as this learning rate cannot beat the best so far.
    const rounds: number = best === undefined ? 2 * paper : best.rounds - 1;
    console.error(`${name}, learning rate ${rate}: to 97 %`);
    const { reached } = await learn({ dealing, rate, rounds, accuracy: 0.97, every: paper > 200 ? 4 : 1 });
    if (reached !== undefined) best = { rate, rounds: reached };
  }
  const note =
    best === undefined
      ? 'not reached in twice the published rounds'
      : `learning rate ${best.rate}, best of ${rates.join(', ')}`;
  return [
    {
      id: `federated.rounds-to-97.${name}`,
      value: best?.rounds ?? 2 * paper,
      unit: 'rounds',
      target: `≤ ${paper}, as published`,
      met: best !== undefined && best.rounds <= paper,
      note,
    },
  ];
}

/** Label skew: accuracy of each strategy after the same number of rounds. */
async function skew(): Promise<readonly Figure[]> {
  const rules: Readonly<Record<string, NonNullable<Federation['outer']>>> = {
    fedavg: {},
    fedprox: { strategy: 'fedprox', proximal: 0.1 },
    // Only if the strategy is available.
    ...('scaffold' in STRATEGIES ? { scaffold: { strategy: 'scaffold' } } : {}),
  };
  const figures: Figure[] = [];
  for (const [rule, outer] of Object.entries(rules)) {
    console.error(`label skew, ${rule}`);
    const learned = await learn({
      dealing: { kind: 'dirichlet', alpha: 0.1 },
      rate: 0.05,
      rounds: 30,
      every: 5,
      outer,
    });
    figures.push(accuracyOf(`skew.${rule}`, learned, 'Dir(0.1), 30 rounds of 10 of 100 clients, learning rate 0.05'));
  }
  return figures;
}

/**
 * Stragglers: 90 % of the clients finish only part of their steps in time (Li et al., arXiv 1812.06127, section 5.2).
 */
async function stragglers(): Promise<readonly Figure[]> {
  const speedOf = (client: number): number => (client % 10 === 0 ? 100 : 9 * (client % 10));
  const inTime = { sites: 10, deadlineS: 0.7 };
  const rules = {
    // Drop all clients that are unfinished when the first one finishes.
    dropped: { sampling: { sites: 1, spare: 9 } },
    partial: { sampling: inTime },
    fedprox: { sampling: inTime, strategy: 'fedprox', proximal: 0.1 },
  };
  const figures: Figure[] = [];
  for (const [rule, outer] of Object.entries(rules)) {
    console.error(`stragglers, ${rule}`);
    const learned = await learn({
      dealing: { kind: 'shards', each: 2 },
      rate: 0.05,
      rounds: 30,
      every: 5,
      outer,
      speedOf,
    });
    figures.push(
      accuracyOf(`stragglers.${rule}`, learned, 'two shards, 30 rounds, 90 % of the clients are stragglers'),
    );
  }
  return figures;
}

const accuracyOf = (id: string, { accuracy }: Learned, note: string): Figure => ({
  id: `federated.${id}`,
  value: 100 * accuracy,
  unit: '%',
  target: null,
  met: null,
  note,
});

/** 10,000 clients with six images each, 100 per round. */
async function clients(): Promise<readonly Figure[]> {
  const clients = 10_000;
  const learned = await learn({
    dealing: { kind: 'iid' },
    rate: 0.1,
    rounds: 30,
    clients,
    steps: 6,
    batch: 6,
    every: 10,
    outer: { sampling: { sites: 100 } },
  });
  const note = `${clients} clients, 100 per round with 6 steps each`;
  const megabytes = process.resourceUsage().maxRSS / 1_000;
  return [
    accuracyOf('clients.accuracy', learned, `${note}; after 30 rounds`),
    { id: 'federated.clients.round', value: learned.secondsARound, unit: 's', target: null, met: null, note },
    {
      id: 'federated.clients.memory',
      value: megabytes,
      unit: 'MB',
      target: null,
      met: null,
      note: 'peak, including the MNIST data',
    },
  ];
}
