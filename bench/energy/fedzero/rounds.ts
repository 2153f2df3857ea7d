import { exclusionAfterRound, type Participation } from './exclusion.ts';
import { forecastOf, MAX_ROUND_MINUTES, MINUTES, spareAt, type World } from './world.ts';

/** Client selection and the energy simulation of a round. No model is trained in this file. */

export const PER_ROUND = 10;
export const MIN_EPOCHS = 1;
export const MAX_EPOCHS = 5;

/** Oort's statistical utility of a client, |B| √(mean loss²). */
export type Utility = (client: number) => number;

export interface Work {
  readonly client: number;
  readonly epochs: number;
}

export interface Round {
  readonly startMinute: number;
  readonly minutes: number;
  /** The work that is merged. */
  readonly work: readonly Work[];
  /** Energy of all clients, including those whose work was discarded. */
  readonly usedWh: number;
}

/** Selects the clients of the next round; empty if too few are eligible. */
export type Selection = (world: World, minute: number, utility: Utility) => readonly number[];

interface Candidate {
  readonly client: number;
  /** Epochs possible in the longest round if alone in its power domain, and minutes to reach the minimum epochs. */
  readonly epochs: number;
  readonly minutes: number;
}

/** Clients forecast to complete the minimum epochs within an hour. */
function eligibleClients(world: World, minute: number): readonly Candidate[] {
  const forecast = forecastOf(world, minute);
  return world.clients.flatMap((client, i) => {
    const power = forecast[client.domain]!;
    // Assume that the machine's other load stays constant.
    const rate = client.epochsPerMinute * spareAt(client, minute);
    if (!(power[0]! > 0 && rate > 0)) return [];
    let epochs = 0;
    let minutes = Number.POSITIVE_INFINITY;
    for (let m = 0; m < power.length; m++) {
      epochs += Math.min(rate, power[m]! / 60 / client.whPerEpoch);
      if (epochs >= MIN_EPOCHS) minutes = Math.min(minutes, m + 1);
    }
    return minutes <= MAX_ROUND_MINUTES ? [{ client: i, epochs: Math.min(MAX_EPOCHS, epochs), minutes }] : [];
  });
}

/** Ten random eligible clients. */
export const atRandom =
  (random: () => number): Selection =>
  (world, minute) => {
    const candidates = eligibleClients(world, minute).map(({ client }) => ({ client, at: random() }));
    candidates.sort((a, b) => a.at - b.at);
    return candidates.length < PER_ROUND ? [] : candidates.slice(0, PER_ROUND).map(({ client }) => client);
  };

/** Oort's straggler penalty exponent and exploration fraction (Lai et al. 2021, section 5). */
const STRAGGLER_PENALTY = 2;
const EXPLORATION_SHARE = 0.1;

/** Oort-style selection: by utility with a straggler penalty, plus 10 % random exploration. */
export const likeOort =
  (random: () => number): Selection =>
  (world, minute, utility) => {
    const candidates = eligibleClients(world, minute);
    if (candidates.length < PER_ROUND) return [];
    const preferred = candidates.map(({ minutes }) => minutes).sort((a, b) => a - b)[
      Math.floor(candidates.length / 2)
    ]!;
    const scored = candidates.map(({ client, minutes }) => ({
      client,
      score: utility(client) * Math.min(1, (preferred / minutes) ** STRAGGLER_PENALTY),
    }));
    scored.sort((a, b) => b.score - a.score);
    const explored = Math.round(EXPLORATION_SHARE * PER_ROUND);
    const chosen = scored.splice(0, PER_ROUND - explored);
    for (let i = 0; i < explored; i++) chosen.push(...scored.splice(Math.floor(random() * scored.length), 1));
    return chosen.map(({ client }) => client);
  };

/**
 * FedZero-style selection: finds the shortest round in which ten clients can complete the minimum epochs on their
 * domains' shared energy, preferring high utility. Recent participants are excluded. A greedy search replaces FedZero's
 * mixed-integer program.
 */
export const likeFedZero = (random: () => number): Selection => {
  let owners: readonly Participation[] | undefined;
  return (world, minute, utility) => {
    owners ??= world.clients.map(({ name }) => ({ name, participatedRounds: 0, excluded: false }));
    const waits = owners;
    const forecast = forecastOf(world, minute);
    const open = eligibleClients(world, minute).filter(({ client }) => !waits[client]!.excluded);
    for (let length = 1; length <= MAX_ROUND_MINUTES; length++) {
      const within = open.filter(({ minutes }) => minutes <= length);
      if (within.length < PER_ROUND) continue;
      const leftWh = forecast.map((watts) => watts.subarray(0, length).reduce((sum, w) => sum + w / 60, 0));
      const worth = ({ client, epochs }: Candidate): number =>
        utility(client) * Math.min(epochs, length * world.clients[client]!.epochsPerMinute);
      const chosen: number[] = [];
      for (const { client } of [...within].sort((a, b) => worth(b) - worth(a))) {
        const { domain, whPerEpoch } = world.clients[client]!;
        if (chosen.length === PER_ROUND || leftWh[domain]! < MIN_EPOCHS * whPerEpoch) continue;
        leftWh[domain]! -= MIN_EPOCHS * whPerEpoch;
        chosen.push(client);
      }
      if (chosen.length < PER_ROUND) continue;
      owners = exclusionAfterRound(owners, new Set(chosen.map((i) => world.clients[i]!.name)), random);
      return chosen;
    }
    // Too few clients remain, so readmit all of them.
    if (open.length < PER_ROUND) owners = owners.map((owner) => ({ ...owner, excluded: false }));
    return [];
  };
};

/** All clients that have solar power and spare capacity. */
export const allAvailableClients: Selection = (world, minute) =>
  world.clients.flatMap((client, i) =>
    world.powerW[client.domain]![minute]! > 0 && spareAt(client, minute) > 0 ? [i] : [],
  );

/**
 * Simulates one round minute by minute. A domain's energy goes first to clients below the minimum epochs. The round
 * ends when `quorum` clients reach the minimum, or after an hour.
 * @param keepsParts whether work below the minimum is merged instead of discarded
 */
export function simulateClientRound(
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
  const ready = (): number => members.filter((i) => epochs.get(i)! >= MIN_EPOCHS - 1e-9).length;
  for (; minutes < MAX_ROUND_MINUTES && startMinute + minutes < MINUTES && ready() < quorum; minutes++) {
    const minute = startMinute + minutes;
    const leftWh = powerW.map((watts) => watts[minute]! / 60);
    // Epochs that each machine can still train in this minute.
    const canDo = members.map((i) => clients[i]!.epochsPerMinute * spareAt(clients[i]!, minute));
    for (const epochLimit of [MIN_EPOCHS, mostEpochs]) {
      const wanted = members.map(
        (i, k) => Math.min(canDo[k]!, Math.max(0, epochLimit - epochs.get(i)!)) * clients[i]!.whPerEpoch,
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
  const minEpochs = keepsParts ? 0 : MIN_EPOCHS - 1e-9;
  return { startMinute, minutes, usedWh, work: work.filter(({ epochs: done }) => done > 0 && done >= minEpochs) };
}
