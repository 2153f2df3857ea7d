import { SIMULATED_WORLD, simulationNotice } from '../../api/schemas/simulation-label.ts';
import type { WorldOutcome } from '../../api/simulate/world/description.ts';
import { type LearningWorld, membersOf, type WorldFile, type WorldGroup } from '../../api/simulate/world-file.ts';
import { sumOfTotals } from '../../energy/accounting/index.ts';
import { bitRate } from '../../exchange/protocol/link-quality.ts';
import { dollars } from '../../util/dollars.ts';
import { bytes, count, duration, gramsCO2e, integer, percent, watthours } from '../../util/format.ts';

type Simulated = WorldOutcome['islands'];

export function worldLines(world: WorldFile | LearningWorld, outcome: WorldOutcome): readonly string[] {
  const { endedMs, merges, mergedTokens, islands, status, reason, unit = 'tokens' } = outcome;
  const byName = new Map(islands.map((island) => [island.name, island]));
  const seconds = endedMs / 1_000;
  return [
    `${status}: ${count(islands.length, 'island')} merged ${integer(mergedTokens)} ${unit} in ${duration(seconds)}, ${integer(mergedTokens / seconds)} per second, with ${count(merges, 'merge')}`,
    ...(status === 'finished' ? [] : [`${reason}: islands may be too slow, or too few of them train at the same time`]),
    simulationNotice(SIMULATED_WORLD),
    ...summaryLines(world, outcome),
    '',
    ...world.islands.flatMap((group) => {
      const members = membersOf(group).map(({ name }) => byName.get(name)!);
      return [
        `  ${group.name}${group.count === 1 ? '' : ` × ${group.count}`}`,
        ...groupLines(group, members, endedMs, unit),
        ...outcome.relays
          .filter(({ name }) => name === group.name)
          .map(({ upBytes, downBytes, busyMs }) =>
            fact(
              'relay',
              `${bytes(upBytes)} up and ${bytes(downBytes)} down; its link was in use ${percent(busyMs / endedMs)} of the time`,
            ),
          ),
      ];
    }),
  ];
}

function summaryLines(world: WorldFile | LearningWorld, outcome: WorldOutcome): readonly string[] {
  const { islands, endedMs, mergedTokens, hostBytes, effectiveTokens: worth } = outcome;
  const rate = (total: number): string => bitRate((8 * total) / (endedMs / 1_000));
  const cost = world.islands.reduce(
    (total, { dollarsPerHour = 0, count: members }) => total + dollarsPerHour * members * (endedMs / 3_600_000),
    0,
  );
  return [
    '',
    ...startLines(world, outcome),
    ...(worth === undefined
      ? []
      : [
          fact(
            'worth',
            `${percent(worth.likely / mergedTokens)} of these tokens would reach the same loss in one cluster (${percent(worth.least / mergedTokens)} to ${percent(worth.most / mergedTokens)})${worth.extrapolated === true ? "; extrapolated beyond the scaling law's range" : ''}`,
          ),
        ]),
    fact(
      'coordinator',
      `received ${bytes(hostBytes.received)} and sent ${bytes(hostBytes.sent)}: ${rate(hostBytes.received)} and ${rate(hostBytes.sent)} on average`,
    ),
    ...(islands.length < 10
      ? []
      : [fact('fairness', `a tenth of the islands did ${percent(topTenthShare(islands))} of the work`)]),
    ...(cost === 0 ? [] : [fact('cost', dollars(cost))]),
  ].map((line) => line.replace(/^ {4}/, '  '));
}

/** A start delay below this share of the run is not reported. */
const LATE_SHARE = 0.1;

/** A run starts once all islands have the model. Names the slowest group if it delayed the start significantly. */
function startLines(world: WorldFile | LearningWorld, { islands, endedMs }: WorldOutcome): readonly string[] {
  const readyMs = new Map(islands.map((island) => [island.name, island.readyMs]));
  const began = Math.min(...islands.flatMap(({ steps, beganMs }) => (steps === 0 ? [] : [beganMs])));
  const groups = world.islands
    .flatMap((group) => {
      const members = membersOf(group).flatMap(({ name }) => readyMs.get(name) ?? []);
      const ready = members.filter((atMs) => atMs <= began);
      return ready.length === 0 ? [] : [{ name: group.name, atMs: Math.max(...ready) }];
    })
    .toSorted((a, b) => b.atMs - a.atMs);
  const [last, others] = groups;
  if (last === undefined || others === undefined || last.atMs - others.atMs < LATE_SHARE * endedMs) return [];
  return [
    fact(
      'start',
      `all waited ${duration((last.atMs - others.atMs) / 1_000)} for ${last.name}, until it had downloaded the model${'run' in world ? ` (${bytes(4 * world.run.parameters)})` : ''}`,
    ),
  ];
}

/** The share of merged tokens from the most productive tenth of the islands. 10 % if all contributed equally. */
export function topTenthShare(islands: Simulated): number {
  const tokens = islands.map(({ mergedTokens }) => mergedTokens).toSorted((a, b) => b - a);
  const all = tokens.reduce((sum, each) => sum + each, 0);
  const top = tokens.slice(0, Math.ceil(tokens.length / 10)).reduce((sum, each) => sum + each, 0);
  return all === 0 ? 0 : top / all;
}

function groupLines(group: WorldGroup, members: Simulated, endedMs: number, unit: string): readonly string[] {
  const sum = (of: (island: Simulated[number]) => number): number =>
    members.reduce((total, each) => total + of(each), 0);
  const trainedMs = sum(({ computedMs }) => computedMs);
  const merged = sum(({ mergedTokens }) => mergedTokens);
  const trained = (trainedMs / 1_000) * group.tokensPerS;
  return [
    fact('time', timeText(members, endedMs)),
    fact(
      unit,
      `${integer(merged)}; ${percent(trained === 0 ? 0 : merged / trained)} of what they trained is in the model`,
    ),
    fact(
      'exchanged',
      `${bytes(sum(({ upBytes }) => upBytes) / members.length)} up and ${bytes(sum(({ downBytes }) => downBytes) / members.length)} down each`,
    ),
    ...(group.failsEveryH === undefined
      ? []
      : [
          fact(
            'failed',
            count(
              sum(({ failures }) => failures),
              'time',
            ),
          ),
        ]),
    ...energyLines(group, members, trainedMs),
  ];
}

/** Activities below this share of the time are not listed. */
const MIN_TIME_SHARE = 0.005;
/** Pause reasons that are listed separately from the owner's other rules. */
const PAUSE_REASONS: Readonly<Record<string, string>> = {
  'no-sun': 'without sun',
  'starts-soon': 'without sun',
  'no-waste': 'without wasted energy',
  'thin-downlink': 'lagging, because merges arrive faster than it can download them',
};

/** Breaks down the time: 8.9 % training, 81 % without sun, 10 % exchanging. */
function timeText(members: Simulated, endedMs: number): string {
  const allMs = members.length * endedMs;
  const training = members.reduce((sum, { computedMs }) => sum + computedMs, 0) / allMs;
  const spent = new Map<string, number>();
  const add = (what: string, ms: number): unknown => spent.set(what, (spent.get(what) ?? 0) + ms / allMs);
  for (const { idle, computedMs } of members) {
    // Very large simulations run some homes only part of the time, so they have no breakdown of idle time.
    if (idle === undefined) return `${percent(training)} training`;
    const { restingMs, linkMs, failedMs } = idle;
    let leftMs = endedMs - computedMs - linkMs - failedMs;
    for (const [reason, ms] of Object.entries(restingMs)) {
      add(PAUSE_REASONS[reason] ?? "paused by its owner's rules", ms);
      leftMs -= ms;
    }
    add('exchanging', linkMs);
    add('failed', failedMs);
    add('waiting for others', leftMs);
  }
  const others = [...spent].filter(([, share]) => share >= MIN_TIME_SHARE).toSorted(([, a], [, b]) => b - a);
  return [`${percent(training)} training`, ...others.map(([what, share]) => `${percent(share)} ${what}`)].join(', ');
}

function energyLines(group: WorldGroup, members: Simulated, trainedMs: number): readonly string[] {
  const homes = members.flatMap(({ energy }) => (energy === null ? [] : [energy]));
  if (homes.length === 0) {
    if (group.powerW === undefined) return [];
    const wh = (trainedMs / 3_600_000) * group.powerW;
    return [fact('energy', `${watthours(wh)}, ${gramsCO2e((wh / 1_000) * group.gCO2ePerKWh)}, assumed`)];
  }
  const { computeWh, attributionalG } = homes.reduce(sumOfTotals);
  const { pv, battery, grid } = computeWh;
  const causedG = homes.reduce((total, { counterfactual }) => total + counterfactual.averageG, 0);
  return [
    fact(
      'energy',
      `${watthours(pv + battery + grid)}: ${watthours(pv)} sun, ${watthours(battery)} battery, ${watthours(grid)} grid`,
    ),
    fact(
      'emissions',
      `${gramsCO2e(attributionalG)} by source; ${Math.abs(causedG) < 0.001 ? 'no more grid energy than without training' : `${gramsCO2e(causedG)} more from the grid than without training`}`,
    ),
  ];
}

const fact = (name: string, what: string): string => `    ${name.padEnd(12)}${what}`;
