import type { Traffic } from '../../net/traffic-counter.ts';
import { allIslands } from '../roster.ts';
import { type IslandsEnergy, islandsEnergy, type RunEnergy, withHost } from '../run-energy.ts';
import type { RunState } from '../state.ts';
import type { ServerOptions } from './options.ts';

type Options = Pick<ServerOptions, 'hostCpuS' | 'isLocal' | 'job'>;

const ownCpuS = (): number => (process.cpuUsage().user + process.cpuUsage().system) / 1e6;

/**
 * Computes the run's energy use and emissions, including the coordinator's. The sum over islands is cached per state.
 */
export class EnergyNow {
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
