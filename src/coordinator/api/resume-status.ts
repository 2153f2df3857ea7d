import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { abbreviatedList, count, roughly } from '../../util/format.ts';
import { gatherTimeoutMs } from '../core/lifecycle/gathering.ts';
import { waitsWithoutIslands } from '../core/membership/absence.ts';
import { allIslands } from '../core/membership/roster.ts';
import type { RunSettings, RunState } from '../core/state.ts';

/**
 * For whom a resumed run waits, for how long, and what helps. Undefined for a new run and in other phases.
 * @param now `ms` on the state machine's clock, and the same moment as Unix time
 */
export function resumeStatusOf(
  run: string,
  settings: RunSettings,
  state: RunState,
  now: { readonly ms: number; readonly s: number },
): ExplainedStatus | undefined {
  const { phase, merges, islands, returning, aloneSinceMs } = state;
  if (phase !== 'gathering' || merges === 0) return undefined;
  const ready = islands.training.size;
  const awaited = new Set(returning);
  const missing = allIslands(islands)
    .filter(({ status, sentAway, left }) => status !== 'training' && sentAway !== true && left !== 'offences')
    .filter(({ name, status }) => ready === 0 || (status !== 'away' && (awaited.size === 0 || awaited.has(name))))
    .map(({ name }) => name)
    .toSorted();
  const who = `The resumed run waits for ${missing.length === 0 ? 'more islands' : abbreviatedList(missing)}.`;
  const status = (then: string, atS: number | null): ExplainedStatus => ({
    state: phase,
    reason: 'run-gathering',
    next: { what: `${who} ${then}`, atS },
    fix: `heliotrope invite ${run}`,
  });
  if (ready === 0 && waitsWithoutIslands(settings, state, now.ms))
    return status('It continues when an island joins, or a paused island resumes.', null);
  const leftS = Math.max(0, (aloneSinceMs ?? now.ms) + gatherTimeoutMs(settings, state) - now.ms) / 1000;
  const atS = Math.round(now.s + leftS);
  if (ready === 0) return status(`It fails unless an island joins within ${roughly(leftS)}.`, atS);
  const shortcut =
    settings.resumeGatherMs === undefined && returning.length === 0
      ? ` To continue at once, stop the host and run \`heliotrope serve --resume ${run} --islands ${ready}\`.`
      : '';
  return status(`Within ${roughly(leftS)}, it continues with ${count(ready, 'island')}.${shortcut}`, atS);
}
