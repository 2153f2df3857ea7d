/** A validation under secure aggregation, in which the host learns only the sum of the sites' results. */

import { addMaskedScores, openScores } from '../../../exchange/privacy/secure-sum/scores.ts';
import { MAX_SUM_SITES } from '../../../exchange/protocol/secure-sum.ts';
import { type PooledScores, pooledScores, scoreCount } from '../../../ml/metrics/score-vector.ts';
import type { Island } from '../state.ts';
import type { Transition } from '../transition.ts';
import { metricsShape } from './evaluation-requests.ts';
import type { Evaluation } from './evaluation-state.ts';

/** @returns undefined if too few sites validate to hide one another */
export function withScoreSum(tx: Transition, evaluation: Evaluation, able: readonly Island[]): Evaluation | undefined {
  const sites = able
    .flatMap(({ name, key, masking }) => (masking === undefined ? [] : { island: name, key, ...masking }))
    .slice(0, MAX_SUM_SITES);
  if (sites.length < tx.settings.outer.secureAggregation!.minSites) return undefined;
  const session = `${evaluation.id}-${Math.floor(tx.nowMs)}`;
  const sum = { session, sites, length: scoreCount(metricsShape(tx, evaluation)) };
  return {
    ...evaluation,
    parts: sites.map(() => ({ wanted: 1, asked: [], answers: [], passed: [] })),
    masked: { sum },
  };
}

export const withMaskedAnswer = ({ sum, total }: NonNullable<Evaluation['masked']>, masked: string) => ({
  sum,
  total: addMaskedScores(total, masked, sum.length),
});

/** @returns undefined if a site's answer is missing, or the masks have not cancelled */
export function openedScores(tx: Transition, evaluation: Evaluation): PooledScores | undefined {
  const { parts, masked } = evaluation;
  if (masked?.total === undefined || parts.some(({ answers }) => answers.length === 0)) return undefined;
  const pooled = pooledScores(openScores(masked.total), metricsShape(tx, evaluation));
  return Number.isSafeInteger(pooled.tokens) && pooled.sites.validated <= parts.length ? pooled : undefined;
}
