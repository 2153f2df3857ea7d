import type { RunRecord } from '../../coordinator/core/events.ts';
import type { RunSettings } from '../../coordinator/core/state.ts';
import type { Fragment } from '../../outer/fragments.ts';
import { pickedOf } from '../../outer/sampling.ts';
import { upCodecsOf } from '../../outer/up-codecs.ts';
import { Crowd, type HomeIsland } from '../crowd/crowd.ts';
import type { Learning } from '../learning/learning.ts';
import { seedIn } from '../seeded.ts';
import { Connection, type Link } from './connection.ts';
import { CoordinatorShell } from './coordinator-shell.ts';
import type {
  CurvePoint,
  IslandOutcome,
  SimulatedIsland,
  SimulatedRun,
  WorldDescription,
  WorldOutcome,
} from './description.ts';
import { IslandShell } from './island-shell.ts';
import { type IslandHome, LivingHome } from './living-home.ts';
import { lossyBitsPerS } from './lossy.ts';
import type { Member } from './member.ts';
import type { Witness } from './observer.ts';
import { Pipe } from './pipe.ts';
import { RelayShell } from './relay-shell.ts';
import { Timeline } from './timeline.ts';

/**
 * Lets a run happen in a world that is only described. What is decided is decided by the machines of the real coordinator and the real islands; here
 * are their clocks and links, and steps that take time and compute nothing.
 */
export function simulateWorld(description: WorldDescription, { onWay, witness }: Attending = {}): WorldOutcome {
  const world = new World(description, { witness });
  for (let events = 1; world.next(); events++) if (events % TOLD_EVERY === 0) onWay?.(world.way);
  return world.outcome();
}

export interface Attending {
  readonly onWay?: (way: Way) => void;
  readonly witness?: Witness | undefined;
}

/** How far a world has come. */
export interface Way {
  readonly atMs: number;
  /** Of the run. */
  readonly share: number;
}

/** Events: a fraction of a second. */
const TOLD_EVERY = 1_000;

export interface Watching {
  /** Hears of each measurement of the merged model. */
  readonly onMeasured?: (point: CurvePoint) => void;
  /** Ends the run as its host would, once it is aborted. */
  readonly signal?: AbortSignal;
}

/** The same of a world whose islands learn: what they hand in is computed, by the real trainer, and merged. */
export async function trainWorld(
  description: WorldDescription,
  learning: Learning,
  { onMeasured, signal }: Watching = {},
): Promise<WorldOutcome> {
  const world = new World(description, { learning, onMeasured });
  do {
    await world.ready;
    if (signal?.aborted) world.stop();
  } while (world.next());
  return world.outcome();
}

const STALLED_MS = 30 * 24 * 3_600_000;

/** As a real coordinator and real islands do; of islands nothing but their speed is read from it, so more seldom than they do. */
const LOOKS = { tickMs: 250, reportMs: 10_000 };
/** Of a year by the hour. */
const SELDOM = { tickMs: 60_000, reportMs: 24 * 3_600_000 };
/** Of those that are ready some lose their sun before the next round begins. */
const READY_SHARE = 1.2;

/** Who is there, and how they are connected; what each does is in its own shell. */
class World {
  readonly #timeline: Timeline;
  readonly #coordinator: CoordinatorShell;
  readonly #islands: readonly IslandShell[];
  readonly #relays: readonly RelayShell[];
  readonly #crowd: Crowd | undefined;
  readonly #learns: boolean;
  /** Connections that lead to the coordinator itself. */
  readonly #hostEnds: readonly Connection[];

  constructor(
    description: WorldDescription,
    {
      learning,
      onMeasured,
      witness,
    }: {
      readonly learning?: Learning;
      readonly onMeasured?: Watching['onMeasured'] | undefined;
      readonly witness?: Witness | undefined;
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
    const { tickMs, reportMs } = byTheHour ? SELDOM : LOOKS;
    const coordinator = new CoordinatorShell({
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
        return [name, new RelayShell(name, connection, coordinator)] as const;
      }),
    );
    for (const relay of relays.values()) coordinator.addRelay(relay);
    const hostEnds = [...relays.values()].map(({ connection }) => connection);
    const shared = { timeline, fragments, tokensPerStep: run.tokensPerStep, learning, reportMs };
    const open = (described: SimulatedIsland, home: IslandHome | undefined, handsIn?: () => void): IslandShell => {
      const relay = described.relay === undefined ? undefined : relays.get(described.relay)!;
      // Between a relay and its islands the coordinator's link has no part.
      const far = relay === undefined ? hostLink : newLink(timeline, UNBOUNDED);
      const connection = new Connection(timeline, linkOf(described), far, described);
      if (relay === undefined) hostEnds.push(connection);
      connections.set(described.name, connection);
      const own = { described, connection, home, upstream: relay ?? coordinator };
      const island = new IslandShell({ ...shared, ...own, ...(handsIn && { handsIn }) });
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
      .map((described) => open(described, described.home && new LivingHome(described.home, startMs, witness)));
    for (const [i, island] of this.#islands.entries()) island.start(seedIn(seed, i));
    for (const island of this.#islands) island.liveAtHome();
    if (crowded.length > 0) {
      const wanted = Math.ceil(READY_SHARE * pickedOf(run.outer.sampling!, crowded.length));
      this.#crowd = new Crowd({ islands: crowded, timeline, wanted, seed: run.more?.seed ?? 0, open });
      this.#crowd.start();
    }
    coordinator.start();
  }

  /** What the next event waits for; undefined where nothing is computed for it. */
  get ready(): Promise<unknown> | undefined {
    return this.#timeline.ready;
  }

  stop(): void {
    this.#coordinator.stop();
  }

  get way(): Way {
    return { atMs: this.#timeline.nowMs, share: this.#coordinator.share };
  }

  /** Lets the next event happen. @returns false once the run is over */
  next(): boolean {
    return !this.#coordinator.isOver && !this.#isStalled && this.#timeline.next();
  }

  get #isStalled(): boolean {
    return this.#timeline.nowMs - this.#coordinator.mergedMs > STALLED_MS;
  }

  outcome(): WorldOutcome {
    const { isOver, status, reason, merges, curve } = this.#coordinator;
    const outcomeOf = (island: IslandShell): IslandOutcome =>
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

/** An island as the coordinator reaches it: over the link of its relay. */
const behind = (island: IslandShell, relay: RelayShell): Member => ({
  name: island.name,
  connection: relay.to(island.name, island.connection),
  get sending() {
    return island.sending;
  },
  take: (sent) => island.take(sent),
  cutOff: () => island.cutOff(),
});

const GATHER_MS = 3_600_000;

/** What the slowest gets while all fetch the model at once. Of very many homes only some do. */
function slowestBitsPerS({ islands, relays = [], host, byTheHour }: WorldDescription): number {
  const direct = byTheHour ? 1 : relays.length + islands.filter(({ relay }) => relay === undefined).length;
  const shares = [...Map.groupBy(islands, ({ sharedLink }) => sharedLink)].flatMap(([link, all]) =>
    link === undefined || byTheHour ? [] : all[0]!.downBitsPerS / all.length,
  );
  return [...islands, ...relays].reduce(
    (least, { downBitsPerS, roundTripMs, packetLoss = 0 }) =>
      Math.min(least, downBitsPerS, lossyBitsPerS(roundTripMs, packetLoss)),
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
    // Whoever fetches a large model over a thin link is not there sooner.
    gatherMs: Math.max(GATHER_MS, 2 * modelMs),
    upCodecs: upCodecsOf(run.outer, fragments),
    ...run.more,
  };
}

function equalFragments({ parameters, outer }: SimulatedRun): readonly Fragment[] {
  const ofModel = Array.from({ length: outer.fragments }, () => Math.ceil(parameters / outer.fragments));
  // Nearly all of a large model is matrices, which have a momentum.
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
/** A relay's link to its own islands: theirs are what counts. */
const UNBOUNDED = { upBitsPerS: Number.POSITIVE_INFINITY, downBitsPerS: Number.POSITIVE_INFINITY };

/** Each its own, but for those that share one. */
function linksOf(timeline: Timeline): (island: SimulatedIsland) => Link {
  const shared = new Map<string, Link>();
  return (island) => {
    if (island.sharedLink === undefined) return newLink(timeline, island);
    const link = shared.get(island.sharedLink) ?? newLink(timeline, island);
    shared.set(island.sharedLink, link);
    return link;
  };
}
