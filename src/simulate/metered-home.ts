import { type EnergyInterval, IntervalRecorder, sourcesOf, storedAt } from '../energy/accounting/index.ts';
import { type HomeSpan, SimulatedHome } from './home.ts';
import type { SimulatedSite } from './homes-file.ts';
import { type Surroundings, surroundingsOf } from './surroundings.ts';

/** A simulated home with the books of its training: what that took, and what it caused beside the same home in which nobody trains. */
export class BookedHome {
  readonly home: SimulatedHome;
  readonly around: Surroundings;
  readonly #without: SimulatedHome;
  readonly #books: IntervalRecorder;
  readonly #spans: HomeSpan[] = [];
  readonly #idle: HomeSpan[] = [];

  /** @param emit told of every quarter of an hour */
  constructor(site: SimulatedSite, startMs: number, emit: (record: EnergyInterval) => void) {
    this.around = surroundingsOf(site);
    this.home = new SimulatedHome(site, startMs, this.around, (span) => this.#spans.push(span));
    this.#without = new SimulatedHome(site, startMs, this.around, (span) => this.#idle.push(span));
    const { battery, energyWh } = this.home;
    this.#books = new IntervalRecorder(battery, storedAt(energyWh, this.around.intensityGPerKWh(startMs)), emit);
  }

  /** Lets time pass with a machine that draws so much for training. @param tokens trained in it @returns what happened, by stretches */
  advance(toMs: number, computeW: number, tokens = 0): readonly HomeSpan[] {
    this.home.advance(toMs, computeW);
    this.#without.advance(toMs, 0);
    const spans = this.#spans.splice(0);
    const idle = this.#idle.splice(0);
    for (const [i, { fromMs, toMs: untilMs, flows: actual }] of spans.entries())
      this.#books.add(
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

  /** What is open becomes a record. */
  flush(): void {
    this.#books.flush();
  }
}

const SIMULATED = { quality: 'modelled', method: 'simulated home' } as const;
