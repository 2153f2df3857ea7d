/**
 * Trains real models on the simulator's coordinator and island drivers. The network is idealized, so that a trial
 * changes one thing at a time: messages arrive instantly, and the only delay is the one in the options.
 */

import { Timeline } from '../../src/api/simulate/core/timeline.ts';
import { Connection } from '../../src/api/simulate/network/connection.ts';
import { Pipe } from '../../src/api/simulate/network/pipe.ts';
import type { TransferProgress } from '../../src/api/simulate/network/stream.ts';
import { CoordinatorDriver } from '../../src/api/simulate/world/coordinator-driver.ts';
import { IslandDriver } from '../../src/api/simulate/world/island-driver.ts';
import type { DeliveredMessage, Upstream } from '../../src/api/simulate/world/member.ts';
import type { MeasuredLink } from '../../src/coordinator/core/schedule/overlap.ts';
import type { RunSettings } from '../../src/coordinator/core/state.ts';
import { upCodecsOf } from '../../src/exchange/outer/up-codecs.ts';
import { TrialModel, type TrialModelOptions } from './trial-model.ts';

export interface VirtualOptions extends TrialModelOptions {
  readonly steps: number;
  /** Steps per second of each island; a shorter list repeats. */
  readonly speeds: readonly number[];
  /** Delay from a merge to its arrival at the islands. */
  readonly latencyS: number;
}

export interface VirtualOutcome {
  readonly parameters: ReadonlyMap<string, Float32Array>;
  readonly merges: number;
  readonly mergedTokens: number;
  readonly trainedTokens: number;
  /** Payload bytes of all islands, up and down. */
  readonly bytes: number;
  readonly virtualS: number;
  /** Tokens that all islands could have trained in that time. */
  readonly possibleTokens: number;
}

const TICK_MS = 250;
/** The order of simultaneous events. Islands follow in the order of their numbers. */
const RANK = { computed: 0, delayed: 2, tick: 3, islands: 4 } as const;

export async function runVirtually(options: VirtualOptions): Promise<VirtualOutcome> {
  const { fragments, trainers, speeds } = options;
  if (options.outer.sampling !== undefined) throw new Error('trials do not support sampling: use `trainWorld`');
  const timeline = new Timeline();
  const delay = (ms: number, deliver: () => void): void =>
    timeline.at(timeline.nowMs + ms, deliver, undefined, RANK.delayed);
  const stepMsOf = (index: number): number => 1000 / speeds[index % speeds.length]!;
  const model = new TrialModel(options);
  const elements = fragments.reduce((sum, fragment) => sum + fragment.elements, 0);
  let [mergedTokens, upBytes] = [0, 0];

  const coordinator = new CoordinatorDriver({
    ...{ settings: settingsOf(options), fragments, timeline, tickMs: TICK_MS, mergeMs: 0, learning: model },
    onMeasured: undefined,
    onRecord(record) {
      if (record.kind !== 'merge') return;
      const tokens = record.contributions.reduce((sum, each) => sum + each.tokens, 0);
      mergedTokens += (fragments[record.fragment]!.elements / elements) * tokens;
    },
  });

  const upstream: Upstream = {
    greeting: coordinator.greeting,
    dispatch: (event) => coordinator.dispatch(event),
    contribute(contributed, encoded) {
      upBytes += encoded!.payload.length;
      coordinator.contribute(contributed, encoded);
    },
  };

  const islands: readonly IslandDriver[] = trainers.map((_, index) => {
    const name = `island-${String(index + 1).padStart(3, '0')}`;
    const connection = new InstantConnection(timeline, 1_000 * options.latencyS);
    const island = new IslandDriver({
      described: { name, stepMs: stepMsOf(index), upBitsPerS: Infinity, downBitsPerS: Infinity, roundTripMs: 0 },
      ...{ connection, upstream, timeline, fragments, reportMs: 0, rank: RANK.islands + index },
      tokensPerStep: options.sources[index]!(0).count,
      // The coordinator's evaluations are unused: the trial evaluates the final model itself.
      learning: { learner: () => model.islands[index]!, measure: async () => ({ lossSum: 1, tokens: 1 }) },
      home: undefined,
    });
    const take = (sent: DeliveredMessage): void => {
      if (sent.kind === 'message') island.dispatch({ kind: 'told', message: sent.message });
      else if (sent.kind === 'merged') delay(1_000 * options.latencyS, () => island.take(sent));
      // After joining, full fragments are sent only for those evaluations.
      else if (coordinator.merges === 0) island.take(sent);
    };
    coordinator.add({ name, connection, sending: undefined, take, cutOff: () => island.cutOff() });
    return island;
  });

  const tick = (): void => {
    timeline.at(timeline.nowMs + TICK_MS, tick, undefined, RANK.tick);
    coordinator.dispatch({ kind: 'tick' });
  };
  timeline.at(TICK_MS, tick, undefined, RANK.tick);
  for (const island of islands) island.start(0);
  do {
    await model.idle;
    await timeline.ready;
  } while (!coordinator.isOver && timeline.next());

  const perStep = Math.max(...model.islands.map(({ tokens, steps }) => tokens / Math.max(1, steps)));
  return {
    parameters: model.parameters,
    merges: coordinator.merges,
    mergedTokens,
    trainedTokens: model.islands.reduce((sum, { tokens }) => sum + tokens, 0),
    bytes: upBytes + model.broadcastBytes,
    virtualS: timeline.nowMs / 1000,
    possibleTokens: islands.reduce((sum, _, index) => sum + (timeline.nowMs / stepMsOf(index)) * perStep, 0),
  };
}

const settingsOf = ({ outer, steps, fragments, trainers, sources }: VirtualOptions): RunSettings => ({
  outer,
  steps,
  tokensPerStep: sources[0]!(0).weights.length,
  expectedIslands: trainers.length,
  stop: {},
  evaluation: { everyMerges: 1e9, parts: 1 },
  checkpointEveryMerges: 1e9,
  leaseMs: 2_000,
  gatherMs: 60_000,
  upCodecs: upCodecsOf(outer, fragments),
});

/** Delivers synchronously, or as the next event if the payload is still being computed. */
class InstantConnection extends Connection {
  readonly #timeline: Timeline;
  readonly #latencyMs: number;

  /** @param latencyMs the trial's delay of a merge, which the coordinator is shown as the link's two round trips */
  constructor(timeline: Timeline, latencyMs: number) {
    const link = { up: new Pipe(timeline, Infinity), down: new Pipe(timeline, Infinity) };
    super(timeline, link, link, { roundTripMs: 0 });
    this.#timeline = timeline;
    this.#latencyMs = latencyMs;
  }

  override get measured(): MeasuredLink {
    return { inBitsPerS: null, outBitsPerS: null, roundTripMs: this.#latencyMs / 2 };
  }

  override sendDown(_bytes: number, arrive: () => void): void {
    arrive();
  }

  override sendUp(bytes: number, arrive: () => void, ready?: Promise<unknown>): TransferProgress {
    if (ready === undefined) arrive();
    else this.#timeline.at(this.#timeline.nowMs, arrive, ready, RANK.computed);
    return { bytes, carriedBytes: bytes };
  }
}
