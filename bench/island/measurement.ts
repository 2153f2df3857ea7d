import { findZones, powerBetween, type RaplSample, sampleZones } from '../../src/energy/meters/machine/rapl.ts';

/** One contender's timed rounds. */
export interface Measurement {
  /** The median over rounds. */
  readonly tokensPerS: number;
  /** Peak resident memory. */
  readonly peakMemoryBytes: number;
  /** The mean power of the CPU packages, if it can be read. */
  readonly powerW: number | undefined;
}

const SAMPLE_EVERY_MS = 500;

/** Samples the power of the whole machine's CPU packages (RAPL), where it can be read. */
export class PowerSampler {
  readonly #zones = findZones('/');
  readonly #cpuW: number[] = [];
  #before: RaplSample | undefined;
  #timer: NodeJS.Timeout | undefined;

  start(): void {
    this.#timer ??= setInterval(() => this.#sampleCpu(), SAMPLE_EVERY_MS).unref();
  }

  /** @returns the mean in watts; undefined if nothing could be measured */
  stop(): number | undefined {
    clearInterval(this.#timer);
    return this.#cpuW.length === 0 ? undefined : sum(this.#cpuW) / this.#cpuW.length;
  }

  #sampleCpu(): void {
    if (this.#zones.length === 0) return;
    try {
      const now = sampleZones(this.#zones, performance.now());
      const watts = this.#before === undefined ? undefined : powerBetween(this.#zones, this.#before, now);
      if (watts !== undefined) this.#cpuW.push(watts);
      this.#before = now;
    } catch {
      // Reading RAPL usually requires root.
    }
  }
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
