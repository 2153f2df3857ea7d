import path from 'node:path';
import { readRunFile } from '../../config/run-file.ts';
import type { OrderRequirements } from '../../market/core/model/terms.ts';
import { flopPerTokenOf } from '../../market/core/model/throughput.ts';
import { count } from '../../util/format.ts';
import { findingsIn } from '../verification/findings-file.ts';
import { whyUnverifiable } from '../verification/verifiable.ts';

/** A notice if the work of the run in `folder` cannot be verified; otherwise undefined. */
export function verificationNotice(folder: string, { flopPerToken }: OrderRequirements): string | undefined {
  const { job } = readRunFile(path.join(folder, 'run.yaml'));
  // With LoRA, `whyUnverifiable` counts the trained parameters itself.
  const parameters = job.model.lora === undefined ? flopPerToken / flopPerTokenOf(1) : 0;
  const why = whyUnverifiable(job, parameters);
  return why && `the work of rented islands is not verified (docs/guides/market.md): ${why}`;
}

/** The evidence against islands that failed verification, by public key. */
export const refutedIn = (folder: string): ReadonlyMap<string, string> =>
  new Map(
    Object.entries(findingsIn(folder).islands).flatMap(([key, { refuted }]) =>
      refuted === null ? [] : [[key, refuted] as const],
    ),
  );

export function* verificationLines(folder: string): Generator<string> {
  const { handedInTokens, repeatedTokens, islands } = findingsIn(folder);
  if (repeatedTokens === 0) return;
  const share = Number(((100 * repeatedTokens) / handedInTokens).toPrecision(2));
  const all = Object.values(islands);
  const failed = all.filter(({ refuted }) => refuted !== null);
  const stood = all.reduce((sum, each) => sum + each.stood, 0);
  const found = failed.length === 0 ? 'all' : count(stood, 'round');
  yield `verified by recomputation: ${share} % of the uploaded work; ${found} passed`;
  for (const { island, refuted } of failed) yield `  ${island} is not paid. ${refuted}`;
}
