import { type CarbonRate, softwareCarbonIntensity } from '../src/energy/accounting/sci.ts';

/** Emissions of one run that contributed to a model, including failed, experimental and evaluation runs. */
export interface RunCost {
  readonly operationalG: number;
  readonly embodiedG: number;
  readonly tokens: number;
  /** Whether the published model was trained on this run's tokens. */
  readonly inModel: boolean;
}

/**
 * SCI for AI provider score per training token (Green Software Foundation, 2025). The numerator includes all runs.
 * `gross` divides by all trained tokens; `effective` divides by the tokens of the published model, so failed runs raise
 * it.
 *
 * @throws HelioError HELIO-1012
 */
export function providerScore(runs: readonly RunCost[]): {
  readonly gross: CarbonRate;
  readonly effective: CarbonRate;
} {
  const sum = (value: (run: RunCost) => number): number => runs.reduce((total, run) => total + value(run), 0);
  const operationalG = sum((run) => run.operationalG);
  const embodied = sum((run) => run.embodiedG);
  const of = (tokens: number, unit: string) => softwareCarbonIntensity(operationalG, embodied, tokens, unit);
  return {
    gross: of(
      sum(({ tokens }) => tokens),
      'training token of all runs',
    ),
    effective: of(
      sum(({ tokens, inModel }) => (inModel ? tokens : 0)),
      'training token of the published model',
    ),
  };
}
