import { type EnergyInterval, IntervalRecorder, sourcesOf, storedAt } from '../../../energy/accounting/index.ts';
import { type HomeSpan, SimulatedHome } from './home.ts';
import type { SimulatedSite } from './homes-file.ts';
import { type Surroundings, surroundingsOf } from './surroundings.ts';

/** A simulated home with an energy log of training. An identical home that never trains gives the counterfactual. */
export class MeteredHome {
  readonly home: SimulatedHome;
  readonly around: Surroundings;
  readonly #baseline: SimulatedHome;
  readonly #recorder: IntervalRecorder;
  readonly #spans: HomeSpan[] = [];
  readonly #idle: HomeSpan[] = [];

  /** @param emit receives one record per 15 minutes */
  constructor(site: SimulatedSite, startMs: number, emit: (record: EnergyInterval) => void) {
    this.around = surroundingsOf(site);
    this.home = new SimulatedHome(site, startMs, this.around, (span) => this.#spans.push(span));
    this.#baseline = new SimulatedHome(site, startMs, this.around, (span) => this.#idle.push(span));
    const { battery, energyWh } = this.home;
    this.#recorder = new IntervalRecorder(battery, storedAt(energyWh, this.around.intensityGPerKWh(startMs)), emit);
  }

  /** Advances to `toMs` while training draws `computeW` and trains `tokens`. @returns the simulated spans */
  advance(toMs: number, computeW: number, tokens = 0): readonly HomeSpan[] {
    this.home.advance(toMs, computeW);
    this.#baseline.advance(toMs, 0);
    const spans = this.#spans.splice(0);
    const idle = this.#idle.splice(0);
    for (const [i, { fromMs, toMs: untilMs, flows: actual }] of spans.entries())
      this.#recorder.add(
        fromMs,
        untilMs,
        { actual, shadow: idle[i]!.flows, sources: sourcesOf(actual) },
        {
          part: 'island',
          name: this.home.site.name,
          tokens: i === spans.length - 1 ? tokens : 0,
          energyOrigin: SIMULATED,
          splitOrigin: SIMULATED,
          average: this.around.averageAt(fromMs),
        },
      );
    return spans;
  }

  /** Emits the unfinished record. */
  flush(): void {
    this.#recorder.flush();
  }
}

const SIMULATED = { quality: 'modelled', method: 'simulated home' } as const;
