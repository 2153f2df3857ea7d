import path from 'node:path';
import { readRunFile } from '../../config/run-file.ts';
import type { Wants } from '../../market/core/model/terms.ts';
import { flopPerTokenOf } from '../../market/core/model/throughput.ts';
import { whyUnchecked } from '../../run/verification/checkable.ts';
import { findingsIn } from '../../run/verification/findings-file.ts';
import { count } from '../../util/format.ts';

/** What a tenant is told of the checks of his rented islands. */

/** Why there will be none; undefined where there will be. @param folder of the run */
export function checkNotice(folder: string, { flopPerToken }: Wants): string | undefined {
  const { job } = readRunFile(path.join(folder, 'run.yaml'));
  // Adapters are small, whatever they are trained on.
  const parameters = job.model.lora === undefined ? flopPerToken / flopPerTokenOf(1) : 0;
  const why = whyUnchecked(job, parameters);
  return why && `what rented islands train is not computed again (docs/market.md): ${why}`;
}

/** Evidence against islands, by their keys. */
export const refutedIn = (folder: string): ReadonlyMap<string, string> =>
  new Map(
    Object.entries(findingsIn(folder).islands).flatMap(([key, { refuted }]) =>
      refuted === null ? [] : [[key, refuted] as const],
    ),
  );

/** What checks have shown. */
export function* checkedLines(folder: string): Generator<string> {
  const { handedInTokens, repeatedTokens, islands } = findingsIn(folder);
  if (repeatedTokens === 0) return;
  const share = ((100 * repeatedTokens) / handedInTokens).toPrecision(2);
  const all = Object.values(islands);
  const liars = all.filter(({ refuted }) => refuted !== null);
  const stood = all.reduce((sum, each) => sum + each.stood, 0);
  const found = liars.length === 0 ? 'all' : count(stood, 'round');
  yield `computed again: ${share} % of what they handed in; ${found} stood`;
  for (const { island, refuted } of liars) yield `  ${island} is not paid. ${refuted}`;
}
