import { setTimeout as sleep } from 'node:timers/promises';
import type { Traffic } from '../../../exchange/net/traffic-counter.ts';
import { allIslands, islandOf } from '../../core/membership/roster.ts';
import type { RunState } from '../../core/state.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { ServerOptions } from '../../server/options.ts';
import { type IslandsEnergy, islandsEnergy, type RunEnergy, withHost } from './run-energy.ts';
import { EnergyPlanner, type PlanView } from './server-planner.ts';

export interface EnergyFeature extends ServerFeature {
  totals(): RunEnergy;
  plan(): PlanView | undefined;
  /** After the run ends, waits briefly for the final reports of islands with an energy log. */
  awaitFinalReports(): Promise<void>;
}

/** Collects islands' energy reports and forecasts, and plans their use of grid power. */
export function energyFeature({ options, peers, state, take, record, peer }: FeatureContext): EnergyFeature {
  const totals = new EnergyTotalsCache(options);
  const planner = EnergyPlanner.of(options, { state, record, peer });
  const hasEnergyLog = (name: string): boolean => islandOf(state().islands, name)?.energy !== undefined;
  return {
    totals: () => totals.of(state(), peers.traffic.all()),
    plan: () => planner?.view,
    awaitFinalReports: () => awaitFinalReports(() => [...peers.islands].some(hasEnergyLog)),
    messages: {
      energy: ({ machine }, island, report) =>
        take({ ...report, island, host: machine?.host ?? 'process', atS: options.nowS() }),
      forecast: (_, island, { forecast }) => planner?.hear(island, forecast),
    },
    onRecord: (entry) => planner?.saw(entry, options.settings.outer.fragments),
    tick: () => planner?.tick(),
  };
}

type Options = Pick<ServerOptions, 'hostCpuS' | 'isLocal' | 'job'>;

const ownCpuS = (): number => (process.cpuUsage().user + process.cpuUsage().system) / 1e6;

/** Computes the run's energy and emissions, including the coordinator's. The sum over islands is cached per state. */
export class EnergyTotalsCache {
  readonly #options: Options;
  #summed: { readonly of: RunState['islands']; readonly energy: IslandsEnergy } | undefined;

  constructor(options: Options) {
    this.#options = options;
  }

  of({ islands }: RunState, { sentBytes, receivedBytes }: Traffic): RunEnergy {
    const { hostCpuS = ownCpuS, isLocal = false, job } = this.#options;
    if (this.#summed?.of !== islands) this.#summed = { of: islands, energy: islandsEnergy(allIslands(islands)) };
    const host = { coordinatorCpuS: hostCpuS(), networkBytes: isLocal ? 0 : sentBytes + receivedBytes };
    return withHost(this.#summed.energy, host, job.energy);
  }
}

/** An island learns of the run's end only after its current training step; a longer step is not awaited. */
const FINAL_REPORT_TIMEOUT_MS = 5_000;
const POLL_MS = 20;

/** Resolves when no connected island still owes its final energy report, or after a few seconds. */
export async function awaitFinalReports(isAnyPending: () => boolean): Promise<void> {
  const untilMs = performance.now() + FINAL_REPORT_TIMEOUT_MS;
  while (isAnyPending() && performance.now() < untilMs) await sleep(POLL_MS);
}
