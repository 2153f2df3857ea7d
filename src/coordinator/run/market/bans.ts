/** The islands that a run has banned, whose unpaid work a rental rejects. */

import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Say } from '../../../util/notices.ts';
import { islandStatusOf } from '../../api/island-status.ts';
import { allIslands } from '../../core/membership/roster.ts';
import { recover } from '../../recovery.ts';
import { streamMetrics } from '../../run-folder/metrics-file.ts';
import { storedHistory } from '../../run-folder/stores.ts';
import { isHeld, type Transaction } from '../../store/database.ts';

/** The reason for each ban, by island name. */
type Bans = ReadonlyMap<string, string>;

export const bansAmong = (islands: readonly { readonly island: string; readonly standing: ExplainedStatus }[]): Bans =>
  new Map(
    islands.flatMap(({ island, standing }) =>
      standing.state === 'banned' ? [[island, standing.next?.what ?? standing.reason]] : [],
    ),
  );

/**
 * The bans of a run whose coordinator does not answer. Neither source suffices: `metrics.jsonl` loses lines to damage,
 * rotation and a full disk, and the store may lack the last events before a crash.
 * @param shared the database of a cluster
 */
export async function storedBans(folder: string, say: Say, shared?: Transaction['query']): Promise<Bans> {
  const bans = new Map(await bansInStore(folder, say, shared));
  for await (const record of streamMetrics(folder, ['offence']))
    if (record.kind === 'offence' && record.banned) bans.set(record.island, record.reason);
  return bans;
}

async function bansInStore(folder: string, say: Say, shared: Transaction['query'] | undefined): Promise<Bans> {
  try {
    const history = await storedHistory(folder, shared);
    const state = history && recover(history)?.state;
    if (history === undefined || state === undefined) return new Map();
    const { settings } = history.sessions.at(-1)!;
    return bansAmong(
      allIslands(state.islands).map((each) => ({ island: each.name, standing: islandStatusOf(settings, state, each) })),
    );
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    // A held store belongs to a running coordinator, which reports its bans once it answers.
    if (!isHeld(error))
      say(
        `cannot read the run's stored history (${error.code}), so bans come from metrics.jsonl alone, which may lack some`,
      );
    return new Map();
  }
}
