import type { RunRecord } from '../../coordinator/core/events.ts';
import type { RunSettings } from '../../coordinator/core/state.ts';
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import { selectedPerRound } from '../../exchange/outer/sampling.ts';
import { upCodecsOf } from '../../exchange/outer/up-codecs.ts';
import { combineSeeds } from './core/random.ts';
import { Timeline } from './core/timeline.ts';
import { Crowd, type HomeIsland } from './crowd/crowd.ts';
import type { Learning } from './learning/learning.ts';
import { Connection, type Link } from './network/connection.ts';
import { Pipe } from './network/pipe.ts';
import { lossyBitsPerS } from './network/stream.ts';
import { CoordinatorDriver } from './world/coordinator-driver.ts';
import type {
  CurvePoint,
  IslandOutcome,
  SimulatedIsland,
  SimulatedRun,
  SimulationObserver,
  WorldDescription,
  WorldOutcome,
} from './world/description.ts';
import { IslandDriver } from './world/island-driver.ts';
import { type IslandHome, PolicyHome } from './world/island-home.ts';
import type { Member } from './world/member.ts';
import { RelayDriver } from './world/relay-driver.ts';

/**
 * Simulates a run in virtual time. The real coordinator and island state machines make all decisions; clocks, links and
 * step times are simulated, and no model is trained.
 */
export function simulateWorld(
  description: WorldDescription,
  { onWay, witness }: SimulateWorldOptions = {},
): WorldOutcome {
  const world = new World(description, { witness });
  for (let events = 1; world.next(); events++) if (events % PROGRESS_EVERY === 0) onWay?.(world.way);
  return world.outcome();
}

export interface SimulateWorldOptions {
  readonly onWay?: (way: SimulationProgress) => void;
  readonly witness?: SimulationObserver | undefined;
}

/** Progress of a simulation. */
export interface SimulationProgress {
  readonly atMs: number;
  /** Completed fraction of the run. */
  readonly share: number;
}

/** Events between progress callbacks: a fraction of a second of CPU time. */
const PROGRESS_EVERY = 1_000;

export interface TrainWorldOptions {
  /** Called after each evaluation of the global model. */
  readonly onMeasured?: (point: CurvePoint) => void;
  /** Aborting stops the run gracefully. */
  readonly signal?: AbortSignal;
}

/** Like {@link simulateWorld}, but computes updates with the real trainer and merges them. */
export async function trainWorld(
  description: WorldDescription,
  learning: Learning,
  { onMeasured, signal }: TrainWorldOptions = {},
): Promise<WorldOutcome> {
  const world = new World(description, { learning, onMeasured });
  do {
    await world.ready;
    if (signal?.aborted) world.stop();
  } while (world.next());
  return world.outcome();
}

const STALLED_MS = 30 * 24 * 3_600_000;

/** The coordinator ticks as often as in a real run. Islands report progress less often: only their speed is used. */
const INTERVALS = { tickMs: 250, reportMs: 10_000 };
/** Intervals for hourly simulations, which can span a year. */
const HOURLY_INTERVALS = { tickMs: 60_000, reportMs: 24 * 3_600_000 };
/** Extra homes are kept ready because some lose solar power before the round starts. */
const READY_SHARE = 1.2;

/** Creates the drivers and links of a world, and collects the outcome. */
class World {
  readonly #timeline: Timeline;
  readonly #coordinator: CoordinatorDriver;
  readonly #islands: readonly IslandDriver[];
  readonly #relays: readonly RelayDriver[];
  readonly #crowd: Crowd | undefined;
  readonly #learns: boolean;
  /** Connections that end at the coordinator. */
  readonly #hostEnds: readonly Connection[];

  constructor(
    description: WorldDescription,
    {
      learning,
      onMeasured,
      witness,
    }: {
      readonly learning?: Learning;
      readonly onMeasured?: TrainWorldOptions['onMeasured'] | undefined;
      readonly witness?: SimulationObserver | undefined;
    },
  ) {
    const { run, host, islands, seed = 0, startMs = 0, byTheHour = false } = description;
    const timeline = new Timeline(startMs);
    const fragments = learning?.lessons.fragments ?? equalFragments(run);
    const connections = new Map<string, Connection>();
    const exchanged = (record: RunRecord) => {
      const connection = 'island' in record ? connections.get(record.island) : undefined;
      return connection?.traffic;
    };
    const settings = settingsOf(description, fragments);
    const { tickMs, reportMs } = byTheHour ? HOURLY_INTERVALS : INTERVALS;
    const coordinator = new CoordinatorDriver({
      settings,
      fragments,
      timeline,
      tickMs,
      mergeMs: host.mergeMs ?? 0,
      learning,
      onMeasured,
      onRecord: witness && ((record) => witness.recorded(record, timeline.nowMs, exchanged(record))),
    });
    const hostLink = newLink(timeline, host);
    const linkOf = linksOf(timeline);
    const relays = new Map(
      (description.relays ?? []).map(({ name, ...link }) => {
        const connection = new Connection(timeline, newLink(timeline, link), hostLink, link);
        return [name, new RelayDriver(name, connection, coordinator)] as const;
      }),
    );
    for (const relay of relays.values()) coordinator.addRelay(relay);
    const hostEnds = [...relays.values()].map(({ connection }) => connection);
    const shared = {
      timeline,
      fragments,
      tokensPerStep: run.tokensPerStep,
      learning,
      reportMs,
      isMeasured: settings.measured !== undefined,
    };
    const open = (described: SimulatedIsland, home: IslandHome | undefined, handsIn?: () => void): IslandDriver => {
      const relay = described.relay === undefined ? undefined : relays.get(described.relay)!;
      // Traffic between a relay and its islands does not use the coordinator's link.
      const far = relay === undefined ? hostLink : newLink(timeline, UNBOUNDED);
      const connection = new Connection(timeline, linkOf(described), far, described);
      if (relay === undefined) hostEnds.push(connection);
      connections.set(described.name, connection);
      const own = { described, connection, home, upstream: relay ?? coordinator };
      const island = new IslandDriver({ ...shared, ...own, ...(handsIn && { handsIn }) });
      coordinator.add(relay === undefined ? island : behind(island, relay));
      return island;
    };
    const isInCrowd = (island: SimulatedIsland): island is HomeIsland => byTheHour && island.home !== undefined;
    const crowded = islands.filter(isInCrowd);
    this.#timeline = timeline;
    this.#coordinator = coordinator;
    this.#learns = learning !== undefined;
    this.#relays = [...relays.values()];
    this.#hostEnds = hostEnds;
    this.#islands = islands
      .filter((island) => !isInCrowd(island))
      .map((described) => open(described, described.home && new PolicyHome(described.home, startMs, witness)));
    for (const [i, island] of this.#islands.entries()) island.start(combineSeeds(seed, i));
    for (const island of this.#islands) island.liveAtHome();
    if (crowded.length > 0) {
      const wanted = Math.ceil(READY_SHARE * selectedPerRound(run.outer.sampling!, crowded.length));
      this.#crowd = new Crowd({ islands: crowded, timeline, wanted, seed: run.more?.seed ?? 0, open });
      this.#crowd.start();
    }
    coordinator.start();
  }

  /** The real computation that must finish before the next simulated event, if any. */
  get ready(): Promise<unknown> | undefined {
    return this.#timeline.ready;
  }

  stop(): void {
    this.#coordinator.stop();
  }

  get way(): SimulationProgress {
    return { atMs: this.#timeline.nowMs, share: this.#coordinator.share };
  }

  /** Runs the next event. @returns false once the run is over */
  next(): boolean {
    return !this.#coordinator.isOver && !this.#isStalled && this.#timeline.next();
  }

  get #isStalled(): boolean {
    return this.#timeline.nowMs - this.#coordinator.mergedMs > STALLED_MS;
  }

  outcome(): WorldOutcome {
    const { isOver, status, reason, merges, curve } = this.#coordinator;
    const outcomeOf = (island: IslandDriver): IslandOutcome =>
      island.outcome(this.#coordinator.mergedTokensOf(island.name));
    const islands = [...this.#islands.map(outcomeOf), ...(this.#crowd?.outcomes(outcomeOf) ?? [])];
    return {
      status: isOver ? status : 'stalled',
      reason: isOver ? reason : 'nothing was merged for a month',
      endedMs: this.#timeline.nowMs,
      events: this.#timeline.happened,
      merges,
      mergedTokens: islands.reduce((sum, { mergedTokens }) => sum + mergedTokens, 0),
      hostBytes: {
        received: Math.round(this.#hostEnds.reduce((sum, { hostTraffic }) => sum + hostTraffic.sentBytes, 0)),
        sent: Math.round(this.#hostEnds.reduce((sum, { hostTraffic }) => sum + hostTraffic.receivedBytes, 0)),
      },
      relays: this.#relays.map(({ name, connection: { traffic, busyMs } }) => ({
        name,
        upBytes: traffic.sentBytes,
        downBytes: traffic.receivedBytes,
        busyMs,
      })),
      ...(this.#learns ? { curve } : {}),
      islands,
    };
  }
}

/** The coordinator's view of an island behind a relay. */
const behind = (island: IslandDriver, relay: RelayDriver): Member => ({
  name: island.name,
  connection: relay.to(island.name, island.connection),
  get sending() {
    return island.sending;
  },
  take: (sent) => island.take(sent),
  cutOff: () => island.cutOff(),
});

const GATHER_MS = 3_600_000;

/** Bandwidth of the slowest island while all download the model at once. In a crowd, only a few download. */
function slowestBitsPerS({ islands, relays = [], host, byTheHour }: WorldDescription): number {
  const direct = byTheHour ? 1 : relays.length + islands.filter(({ relay }) => relay === undefined).length;
  const shares = [...Map.groupBy(islands, ({ sharedLink }) => sharedLink)].flatMap(([link, all]) =>
    link === undefined || byTheHour ? [] : all[0]!.downBitsPerS / all.length,
  );
  return [...islands, ...relays].reduce(
    (min, { downBitsPerS, roundTripMs, packetLoss = 0 }) =>
      Math.min(min, downBitsPerS, lossyBitsPerS(roundTripMs, packetLoss)),
    Math.min(host.upBitsPerS / direct, ...shares),
  );
}

function settingsOf(description: WorldDescription, fragments: readonly Fragment[]): RunSettings {
  const { run, islands } = description;
  const modelMs = (32_000 * run.parameters) / slowestBitsPerS(description);
  return {
    outer: run.outer,
    steps: run.steps,
    tokensPerStep: run.tokensPerStep,
    expectedIslands: islands.length,
    stop: {},
    evaluation: { everyMerges: 1e9, parts: 1 },
    checkpointEveryMerges: 1e9,
    leaseMs: run.leaseMs,
    // Allow time to download a large model over a slow link.
    gatherMs: Math.max(GATHER_MS, 2 * modelMs),
    upCodecs: upCodecsOf(run.outer, fragments),
    ...run.more,
  };
}

/** The fragments of a model of which only the size is known. */
export function equalFragments({ parameters, outer }: Pick<SimulatedRun, 'parameters' | 'outer'>): readonly Fragment[] {
  const ofModel = Array.from({ length: outer.fragments }, () => Math.ceil(parameters / outer.fragments));
  // Shared optimizer momentum is about as large as the model, since nearly all parameters are in matrices.
  const sizes = outer.shareMomentumEvery === undefined ? ofModel : [...ofModel, parameters];
  return sizes.map((elements, index) => ({
    index,
    elements,
    tensors: [{ name: `part-${index}`, elements, role: 'other' }],
  }));
}

const newLink = (
  timeline: Timeline,
  { upBitsPerS, downBitsPerS }: Pick<WorldDescription['host'], 'upBitsPerS' | 'downBitsPerS'>,
): Link => ({
  up: new Pipe(timeline, upBitsPerS),
  down: new Pipe(timeline, downBitsPerS),
});
/** The relay's side of its islands' connections is never the bottleneck. */
const UNBOUNDED = { upBitsPerS: Number.POSITIVE_INFINITY, downBitsPerS: Number.POSITIVE_INFINITY };

/** Gives each island its own link, or its group's shared one. */
function linksOf(timeline: Timeline): (island: SimulatedIsland) => Link {
  const shared = new Map<string, Link>();
  return (island) => {
    if (island.sharedLink === undefined) return newLink(timeline, island);
    const link = shared.get(island.sharedLink) ?? newLink(timeline, island);
    shared.set(island.sharedLink, link);
    return link;
  };
}
