import { balanceInto, emptyFlows, emptyStep, type FlowsBuffer, type Home, importWh } from '../home/index.ts';

/**
 * Counterfactual emissions of training: the extra grid import that it causes, found by simulating the home with and
 * without it (the shadow price of energy in the home). Solar surplus is free only if the battery fills anyway. Battery
 * energy costs the import that later replaces it, or nothing if surplus solar power refills the battery first.
 */

/** Forecast of a home in equal steps from now: mean powers in W and grid intensity. */
export interface Outlook {
  readonly hours: number;
  readonly pvW: ArrayLike<number>;
  readonly loadW: ArrayLike<number>;
  readonly intensityGPerKWh: ArrayLike<number>;
}

/** The two simulations have converged once their battery energies differ by less than this. */
const CONVERGED_WH = 0.01;

/** Look-ahead simulation of one home. Reuses its buffers across queries. */
export class HomeAhead {
  readonly #home: Home;
  readonly #with: FlowsBuffer = emptyFlows();
  readonly #without: FlowsBuffer = emptyFlows();
  readonly #step = emptyStep();

  /** @param home already validated by `checkHome` */
  constructor(home: Home) {
    this.#home = home;
  }

  /**
   * gCO2e per kWh of training at `computeW` in step `at` only, using average intensity. A battery deficit that remains
   * at the end of the forecast is valued at the mean intensity.
   *
   * @param storedWh current battery energy
   * @throws HelioError HELIO-1010 for an invalid power in the forecast
   */
  causedGPerKWh(
    { hours, pvW, loadW, intensityGPerKWh }: Outlook,
    storedWh: number,
    at: number,
    computeW: number,
  ): number {
    const step = this.#step;
    const [actual, shadow] = [this.#with, this.#without];
    shadow.energyWh = storedWh;
    let grams = 0;
    for (let i = 0; i < pvW.length; i++) {
      if (i === at) actual.energyWh = shadow.energyWh;
      step.hours = hours;
      step.pvW = pvW[i]!;
      step.loadW = loadW[i]!;
      step.computeW = 0;
      balanceInto(this.#home, step, shadow);
      if (i < at) continue;
      step.computeW = i === at ? computeW : 0;
      balanceInto(this.#home, step, actual);
      grams += ((importWh(actual) - importWh(shadow)) / 1000) * intensityGPerKWh[i]!;
      if (shadow.energyWh - actual.energyWh < CONVERGED_WH) return (grams * 1000) / (computeW * hours);
    }
    let sum = 0;
    for (let i = 0; i < pvW.length; i++) sum += intensityGPerKWh[i]!;
    const owedWh = (shadow.energyWh - actual.energyWh) * this.#home.battery.dischargeEfficiency;
    return ((grams + ((owedWh / 1000) * sum) / pvW.length) * 1000) / (computeW * hours);
  }
}
