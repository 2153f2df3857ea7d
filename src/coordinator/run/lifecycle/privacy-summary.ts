/** The privacy loss in a run's summary. Where the host may have missed a release, it reports an upper bound. */

import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { spentEpsilon } from '../../core/lifecycle/stop-rules.ts';
import { totalProgress } from '../../core/membership/membership.ts';
import { allIslands } from '../../core/membership/roster.ts';
import type { Island, RunState } from '../../core/state.ts';
import type { Summary } from '../../report/summary.ts';

type PrivacySummary = Pick<Summary, 'privacy' | 'examplePrivacy' | 'privacyNotes'>;

export function privacySummary(job: Job, state: RunState): PrivacySummary {
  const islands = allIslands(state.islands);
  const notes = [...lostReportNotes(job, islands), ...newNameNotes(job, islands)];
  return {
    ...sitePrivacyOf(job, state),
    ...examplePrivacyOf(job, islands),
    ...(notes.length === 0 ? {} : { privacyNotes: notes }),
  };
}

function sitePrivacyOf({ outer }: Job, state: RunState): PrivacySummary {
  const epsilon = spentEpsilon(outer, state);
  if (epsilon === undefined) return {};
  return { privacy: { epsilon, delta: outer.differentialPrivacy!.delta, sums: state.sums ?? 0 } };
}

/** A site reports the ε of its data over all its restarts. Islands that train on one shard of the host's data add up. */
function examplePrivacyOf({ inner, data }: Job, islands: readonly Island[]): PrivacySummary {
  const budget = inner.differentialPrivacy;
  if (budget === undefined) return {};
  // Each island stops at the budget, which therefore bounds whatever it reported last.
  const epsilonOf = (island: Island): number =>
    Math.max(totalProgress(island)?.epsilon ?? 0, island.mayLackReports ? budget.epsilon : 0);
  const byData = Map.groupBy(islands, ({ name, shard }) => (data.private ? name : shard));
  const spent = [...byData.values()].map((same) => same.reduce((sum, island) => sum + epsilonOf(island), 0));
  return { examplePrivacy: { epsilon: Math.max(0, ...spent), delta: budget.delta } };
}

const MAX_NAMES = 5;

function lostReportNotes({ inner }: Job, islands: readonly Island[]): readonly string[] {
  const names = islands.filter(({ mayLackReports }) => mayLackReports).map(({ name }) => name);
  if (inner.differentialPrivacy === undefined || names.length === 0) return [];
  const more = names.length > MAX_NAMES ? ` and ${names.length - MAX_NAMES} more` : '';
  return [
    `this is an upper bound: the whole budget is counted for ${names.slice(0, MAX_NAMES).join(', ')}${more}, whose last report may have been lost when the host restarted`,
  ];
}

/** Only a site's ledger links two names to the same data. Without sampling, site-level DP counts every sum anyway. */
function newNameNotes({ inner, outer, data, islands: expected }: Job, islands: readonly Island[]): readonly string[] {
  const reliesOnLedgers =
    (inner.differentialPrivacy !== undefined && data.private) ||
    (outer.differentialPrivacy !== undefined && outer.sampling !== undefined);
  const trained = islands.filter((island) => (totalProgress(island)?.tokens ?? 0) > 0 || island.mayLackReports).length;
  if (!reliesOnLedgers || trained <= expected) return [];
  return [
    `${trained} names trained, and the run expects ${expected}: a site that came back without its privacy ledger may have spent more, which the host cannot see`,
  ];
}
