import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { streamMetrics } from '../../src/coordinator/run-folder/metrics-file.ts';

/** Consistency checks on the merge records in a run's metrics log. */
export interface MergeAudit {
  readonly merges: number;
  /** Missing or duplicate fragment versions, that is, outer steps that were lost or applied twice. */
  readonly wrongVersions: number;
  /** Island rounds that were merged twice. */
  readonly doubledRounds: number;
  /** Merged tokens, averaged over fragments. */
  readonly mergedTokens: number;
  /** Updates with at least one step, in all merges. */
  readonly updates: number;
}

export async function auditMerges(folder: string, fragments: number): Promise<MergeAudit> {
  const merges: (LiveRecord & { readonly kind: 'merge' })[] = [];
  /** A rollback skips versions. These are the numbers of merges before each. */
  const rollbacks: number[] = [];
  for await (const record of streamMetrics(folder, ['merge', 'rollback']))
    if (record.kind === 'merge') merges.push(record);
    else rollbacks.push(merges.length);
  let wrongVersions = 0;
  let doubledRounds = 0;
  let mergedTokens = 0;
  for (let fragment = 0; fragment < fragments; fragment++) {
    const own = merges.filter((merge) => merge.fragment === fragment);
    const versions = own.map((merge) => merge.version).toSorted((a, b) => a - b);
    const resumed = rollbacks.map((count) => merges.slice(count).find((merge) => merge.fragment === fragment)?.version);
    wrongVersions += versions.filter((version, i) => {
      const previous = versions[i - 1] ?? 0;
      return version === previous || (version !== previous + 1 && !resumed.includes(version));
    }).length;
    const rounds = own.flatMap((merge) => merge.contributions.map(({ island, round }) => `${island} ${round}`));
    doubledRounds += rounds.length - new Set(rounds).size;
    for (const merge of own)
      mergedTokens += merge.contributions.reduce((sum, { tokens }) => sum + tokens, 0) / fragments;
  }
  const updates = merges.flatMap(({ contributions }) => contributions).filter(({ tokens }) => tokens > 0).length;
  return { merges: merges.length, wrongVersions, doubledRounds, mergedTokens, updates };
}
