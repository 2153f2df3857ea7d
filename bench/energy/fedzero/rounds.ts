import { exclusionAfterRound, type Participation } from './exclusion.ts';
import { forecastOf, MINUTES, MOST_MINUTES, spareAt, type World } from './world.ts';

/** Who takes part in a round, how long it lasts, and what each trains in it: energy alone, without learning. */

export const PER_ROUND = 10;
export const LEAST_EPOCHS = 1;
export const MOST_EPOCHS = 5;

/** What is known of a client's learning: Oort's statistical utility, |B| √(mean loss²). */
export type Utility = (client: number) => number;

export interface Work {
  readonly client: number;
  readonly epochs: number;
}

export interface Round {
  readonly startMinute: number;
  readonly minutes: number;
  /** What is merged. */
  readonly work: readonly Work[];
  /** Of all who trained, also of those whose work was thrown away. */
  readonly usedWh: number;
}

/** The clients of the next round; empty while too few can take part. */
export type Selection = (world: World, minute: number, utility: Utility) => readonly number[];

interface Reach {
  readonly client: number;
  /** Epochs in the longest round, alone in its domain, and the minutes until the least of them. */
  readonly epochs: number;
  readonly minutes: number;
}

/** Those who are expected to train the least of a round within an hour. */
function able(world: World, minute: number): readonly Reach[] {
  const forecast = forecastOf(world, minute);
  return world.clients.flatMap((client, i) => {
    const power = forecast[client.domain]!;
    // Load is taken to stay as it is.
    const rate = client.epochsPerMinute * spareAt(client, minute);
    if (!(power[0]! > 0 && rate > 0)) return [];
    let epochs = 0;
    let minutes = Number.POSITIVE_INFINITY;
    for (let m = 0; m < power.length; m++) {
      epochs += Math.min(rate, power[m]! / 60 / client.whPerEpoch);
      if (epochs >= LEAST_EPOCHS) minutes = Math.min(minutes, m + 1);
    }
    return minutes <= MOST_MINUTES ? [{ client: i, epochs: Math.min(MOST_EPOCHS, epochs), minutes }] : [];
  });
}

/** Any ten of those who are able. */
export const atRandom =
  (random: () => number): Selection =>
  (world, minute) => {
    const who = able(world, minute).map(({ client }) => ({ client, at: random() }));
    who.sort((a, b) => a.at - b.at);
    return who.length < PER_ROUND ? [] : who.slice(0, PER_ROUND).map(({ client }) => client);
  };

/** Penalty of those who are slower than the developer wants, and the share of a round that explores (Lai et al. 2021, section 5). */
const SLOWER = 2;
const EXPLORES = 0.1;

/** After Oort: by utility, less for the slow; a tenth at random. */
export const likeOort =
  (random: () => number): Selection =>
  (world, minute, utility) => {
    const who = able(world, minute);
    if (who.length < PER_ROUND) return [];
    const preferred = who.map(({ minutes }) => minutes).sort((a, b) => a - b)[Math.floor(who.length / 2)]!;
    const scored = who.map(({ client, minutes }) => ({
      client,
      score: utility(client) * Math.min(1, (preferred / minutes) ** SLOWER),
    }));
    scored.sort((a, b) => b.score - a.score);
    const explored = Math.round(EXPLORES * PER_ROUND);
    const chosen = scored.splice(0, PER_ROUND - explored);
    for (let i = 0; i < explored; i++) chosen.push(...scored.splice(Math.floor(random() * scored.length), 1));
    return chosen.map(({ client }) => client);
  };

/**
 * After FedZero: the shortest round in which ten can train the least, the domains' energy shared; of those the most useful. Who took part waits, by its rule.
 * Its mixed-integer program is replaced by a greedy choice.
 */
export const likeFedZero = (random: () => number): Selection => {
  let owners: readonly Participation[] | undefined;
  return (world, minute, utility) => {
    owners ??= world.clients.map(({ name }) => ({ name, participatedRounds: 0, excluded: false }));
    const waits = owners;
    const forecast = forecastOf(world, minute);
    const open = able(world, minute).filter(({ client }) => !waits[client]!.excluded);
    for (let length = 1; length <= MOST_MINUTES; length++) {
      const within = open.filter(({ minutes }) => minutes <= length);
      if (within.length < PER_ROUND) continue;
      const leftWh = forecast.map((watts) => watts.subarray(0, length).reduce((sum, w) => sum + w / 60, 0));
      const worth = ({ client, epochs }: Reach): number =>
        utility(client) * Math.min(epochs, length * world.clients[client]!.epochsPerMinute);
      const chosen: number[] = [];
      for (const { client } of [...within].sort((a, b) => worth(b) - worth(a))) {
        const { domain, whPerEpoch } = world.clients[client]!;
        if (chosen.length === PER_ROUND || leftWh[domain]! < LEAST_EPOCHS * whPerEpoch) continue;
        leftWh[domain]! -= LEAST_EPOCHS * whPerEpoch;
        chosen.push(client);
      }
      if (chosen.length < PER_ROUND) continue;
      owners = exclusionAfterRound(owners, new Set(chosen.map((i) => world.clients[i]!.name)), random);
      return chosen;
    }
    // Nobody is left to wait for: all may take part again.
    if (open.length < PER_ROUND) owners = owners.map((owner) => ({ ...owner, excluded: false }));
    return [];
  };
};

/** Whoever has sun. */
export const everybody: Selection = (world, minute) =>
  world.clients.flatMap((client, i) =>
    world.powerW[client.domain]![minute]! > 0 && spareAt(client, minute) > 0 ? [i] : [],
  );

/**
 * One round, minute by minute: a domain's energy goes first to those who have not trained the least yet. It ends when `quorum` have, or after an hour.
 *
 * @param keepsParts whether less than the least is merged as well; else it is thrown away
 */
export function live(
  { clients, powerW }: World,
  startMinute: number,
  members: readonly number[],
  {
    quorum,
    mostEpochs,
    keepsParts,
  }: { readonly quorum: number; readonly mostEpochs: number; readonly keepsParts: boolean },
): Round {
  const epochs = new Map(members.map((i) => [i, 0]));
  let usedWh = 0;
  let minutes = 0;
  const ready = (): number => members.filter((i) => epochs.get(i)! >= LEAST_EPOCHS - 1e-9).length;
  for (; minutes < MOST_MINUTES && startMinute + minutes < MINUTES && ready() < quorum; minutes++) {
    const minute = startMinute + minutes;
    const leftWh = powerW.map((watts) => watts[minute]! / 60);
    // What each machine can still do in this minute.
    const canDo = members.map((i) => clients[i]!.epochsPerMinute * spareAt(clients[i]!, minute));
    for (const most of [LEAST_EPOCHS, mostEpochs]) {
      const wanted = members.map(
        (i, k) => Math.min(canDo[k]!, Math.max(0, most - epochs.get(i)!)) * clients[i]!.whPerEpoch,
      );
      const sums = powerW.map(() => 0);
      for (const [k, i] of members.entries()) sums[clients[i]!.domain]! += wanted[k]!;
      for (const [k, i] of members.entries()) {
        const { domain, whPerEpoch } = clients[i]!;
        const wh = wanted[k]! * Math.min(1, leftWh[domain]! / Math.max(1e-12, sums[domain]!));
        epochs.set(i, epochs.get(i)! + wh / whPerEpoch);
        canDo[k]! -= wh / whPerEpoch;
        usedWh += wh;
      }
      for (const [domain, sum] of sums.entries()) leftWh[domain] = Math.max(0, leftWh[domain]! - sum);
    }
  }
  const work = [...epochs].map(([client, done]) => ({ client, epochs: done }));
  const least = keepsParts ? 0 : LEAST_EPOCHS - 1e-9;
  return { startMinute, minutes, usedWh, work: work.filter(({ epochs: done }) => done > 0 && done >= least) };
}
