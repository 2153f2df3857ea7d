/** What one timed run records, and how it follows from the run's commands and traces. */
import type { RealSpan } from '../common/real-run.ts';
import type { Usage } from './machines.ts';

export const PHASES = ['start', 'steps', 'validation', 'exchange', 'finish'] as const;
/** Seconds by phase, which add up to the run's wall time. `exchange` includes waiting and checkpoints. */
export type Phases = Readonly<Record<(typeof PHASES)[number], number>>;

export interface Cost {
  readonly beganMs: number;
  /** From the start of the first command to the end of the last. */
  readonly wallS: number;
  /** Of all machines. */
  readonly cpuS: number;
  readonly energyWh: number;
  /** The mean of the homes; 0 without any. */
  readonly uploadBytes: number;
}

export interface Run extends Cost {
  /** The version of the checkout at the time of the run, whichever side ran. */
  readonly checkout: string;
  /** Of the saved model, in nats per token. Absent if the run was not scored. */
  readonly loss?: number;
  readonly phases?: Phases;
}

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export function costOf(homes: readonly Usage[], others: readonly Usage[]): Cost {
  const all = [...homes, ...others];
  const beganMs = Math.min(...all.map((usage) => usage.beganMs));
  return {
    beganMs,
    wallS: (Math.max(...all.map(({ endedMs }) => endedMs)) - beganMs) / 1_000,
    cpuS: sum(all.map(({ cpuS }) => cpuS)),
    energyWh: sum(all.map(({ energyWh }) => energyWh)),
    uploadBytes: sum(homes.map(({ sentBytes }) => sentBytes / homes.length)),
  };
}

/** The mean over the islands' traces. Everything before an island's first step is start, and after its last, finish. */
export function phasesOf({ beganMs, wallS }: Cost, traces: readonly (readonly RealSpan[])[]): Phases {
  const islands = traces.map((spans): Phases => {
    const steps = spans.filter(({ name }) => name === 'step');
    const firstMs = steps[0]?.beganMs ?? beganMs;
    const lastMs = Math.max(firstMs, ...steps.map((step) => step.beganMs + step.tookMs));
    const between = spans.filter((span) => span.beganMs >= firstMs && span.beganMs < lastMs);
    const secondsIn = (name: string): number =>
      sum(between.filter((span) => span.name === name).map(({ tookMs }) => tookMs)) / 1_000;
    return {
      start: (firstMs - beganMs) / 1_000,
      steps: secondsIn('step'),
      validation: secondsIn('evaluate'),
      exchange: (lastMs - firstMs) / 1_000 - secondsIn('step') - secondsIn('evaluate'),
      finish: wallS - (lastMs - beganMs) / 1_000,
    };
  });
  const meanOf = (phase: keyof Phases): number => sum(islands.map((island) => island[phase])) / islands.length;
  return Object.fromEntries(PHASES.map((phase) => [phase, meanOf(phase)])) as Phases;
}
