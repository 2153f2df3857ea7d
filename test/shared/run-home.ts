import {
  ALL_SOURCES,
  balanceInto,
  checkHome,
  emptyFlows,
  emptyStep,
  type FlowsBuffer,
  type Home,
  type PvOrder,
} from '../../src/energy/home/balance.ts';
import { checkStored } from '../../src/energy/home/battery.ts';
import { HelioError } from '../../src/util/errors.ts';

/** PV and load time series with a common step length. */
export interface HomeTraces {
  readonly hours: number;
  readonly pvW: ArrayLike<number>;
  readonly loadW: ArrayLike<number>;
}

/**
 * Returns the machine's power demand in step `i`, W, given PV power, household load and the battery's energy at the
 * start of the step. For comparing strategies; real sites use policy/.
 */
export type ComputeRule = (i: number, pvW: number, loadW: number, energyWh: number) => number;

/**
 * Simulates a home over its traces. The loop does not allocate: `visit` receives the same buffer each time and must
 * copy anything it retains.
 *
 * @param startWh initial battery energy
 * @returns final battery energy
 * @throws HelioError HELIO-1010 if the traces differ in length or contain NaN or negative power
 */
export function runHome(
  home: Home,
  traces: HomeTraces,
  startWh: number,
  computeOf: ComputeRule,
  visit: (i: number, flows: FlowsBuffer) => void,
  { computeMayUse = ALL_SOURCES, pvOrder = 'compute-first' as PvOrder } = {},
): number {
  const { hours, pvW, loadW } = traces;
  checkHome(home);
  checkStored(home.battery, startWh);
  if (pvW.length !== loadW.length)
    throw new HelioError(
      'HELIO-1010',
      `The home has ${pvW.length} steps of PV and ${loadW.length} of load.`,
      'Resample both to the same time steps with resampled() from series.ts.',
    );
  const step = { ...emptyStep(hours), computeMayUse, pvOrder };
  const flows = emptyFlows(startWh);
  for (let i = 0; i < pvW.length; i++) {
    step.pvW = pvW[i]!;
    step.loadW = loadW[i]!;
    step.computeW = computeOf(i, step.pvW, step.loadW, flows.energyWh);
    balanceInto(home, step, flows);
    visit(i, flows);
  }
  return flows.energyWh;
}
