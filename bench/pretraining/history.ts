import { streamMetrics } from '../../src/coordinator/run-folder/metrics-file.ts';
import type { MergedRound } from './audit.ts';

/** A run's merges and validations, each with the tokens that were merged up to it. */
export interface History {
  readonly merges: readonly { readonly tokens: number; readonly rounds: readonly MergedRound[] }[];
  readonly validations: readonly (readonly [tokens: number, loss: number])[];
  readonly rollbacks: number;
}

export async function historyOf(runFolder: string): Promise<History> {
  const merges: History['merges'][number][] = [];
  const validations: History['validations'][number][] = [];
  const tokensAtStep = new Map([[0, 0]]);
  let [tokens, rollbacks] = [0, 0];
  for await (const record of streamMetrics(runFolder, ['merge', 'evaluation', 'rollback'])) {
    if (record.kind === 'rollback') rollbacks++;
    if (record.kind === 'evaluation') validations.push([tokensAtStep.get(record.runStep) ?? tokens, record.loss]);
    if (record.kind !== 'merge') continue;
    const rounds = record.contributions.filter(({ weight, steps }) => weight > 0 && steps > 0);
    for (const round of rounds) tokens += round.tokens;
    tokensAtStep.set(record.runStep, tokens);
    merges.push({ tokens, rounds });
  }
  return { merges, validations, rollbacks };
}
