import { reseedHome } from '../../simulate/homes/homes-file.ts';
import type { SimulatedIsland, WorldDescription } from '../../simulate/world/description.ts';
import { isReached, type LearningWorld, membersOf, type WorldFile } from '../../simulate/world-file.ts';

/** The islands, links and clock of a world, without its run settings. */
export interface Surroundings extends Omit<WorldDescription, 'run' | 'islands'> {
  islands(tokensPerStep: number): readonly SimulatedIsland[];
}

export const surroundingsOf = ({ seed, from, host, islands }: WorldFile | LearningWorld): Surroundings => ({
  seed,
  startMs: Date.parse(from),
  byTheHour: islands.some(({ skies }) => skies !== undefined),
  host: { upBitsPerS: 1e6 * host.uplinkMbitPerS, downBitsPerS: 1e6 * host.downlinkMbitPerS },
  relays: islands.flatMap(({ name, relay }) =>
    relay === undefined
      ? []
      : {
          name,
          upBitsPerS: 1e6 * relay.uplinkMbitPerS,
          downBitsPerS: 1e6 * (relay.downlinkMbitPerS ?? relay.uplinkMbitPerS),
          roundTripMs: relay.roundTripMs,
          packetLoss: relay.packetLoss,
        },
  ),
  islands: (tokensPerStep) =>
    islands.flatMap((group) =>
      membersOf({ ...group, home: group.home && reseedHome(seed, group.home) }).map((member) => ({
        ...member,
        stepMs: (1_000 * tokensPerStep) / group.tokensPerS,
        upBitsPerS: 1e6 * group.uplinkMbitPerS,
        downBitsPerS: 1e6 * (group.downlinkMbitPerS ?? group.uplinkMbitPerS),
        roundTripMs: group.roundTripMs,
        packetLoss: group.packetLoss,
        isReached: isReached(group),
        relay: group.relay === undefined ? undefined : group.name,
        sharedLink: group.sharedLink ? `link of ${group.name}` : undefined,
        failures:
          group.failsEveryH === undefined
            ? undefined
            : { everyMs: 3_600_000 * group.failsEveryH, backMs: 60_000 * group.backAfterMin },
      })),
    ),
});
