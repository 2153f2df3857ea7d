import type { Events, EventView } from '../../../api/schemas/history.ts';
import type { StepScale } from '../../../api/schemas/progress.ts';
import { isRoutine } from '../../../api/schemas/routine-events.ts';
import type { Run } from '../../../api/schemas/runs.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import type { RunRecord } from '../../core/events.ts';
import { describeRecord } from '../../report/describe-record.ts';
import { RECORD_KINDS, type RecordKind, type StoredRecord } from '../../store/series.ts';
import { stepScaleIn } from './overview.ts';
import type { RunSource } from './run-source.ts';

/** The event log: records as sentences, each with a severity and a suggested command. */

export interface EventsQuery {
  readonly search?: string | undefined;
  readonly island?: string | undefined;
  readonly kind?: string | undefined;
  /** False omits merges, validations and checkpoints that went as planned. */
  readonly routine?: boolean | undefined;
  readonly before?: number | undefined;
  readonly most: number;
}

/** Records per read, and reads per request. A search without matches ends early, and the client can continue it. */
const RECORDS_PER_READ = 1_000;
const MAX_READS = 20;
/** Hard limit per page, because thousands of islands can disconnect at the same timestamp. */
const MAX_EVENTS = 1_000;

const isKind = (kind: string): kind is RecordKind => (RECORD_KINDS as readonly string[]).includes(kind);

export async function eventsOf(
  source: RunSource,
  { search = '', island, kind, routine = true, before = Number.MAX_SAFE_INTEGER, most }: EventsQuery,
): Promise<Readonly<Events>> {
  const kinds = kind === undefined ? RECORD_KINDS : isKind(kind) ? [kind] : [];
  const wanted = search.toLowerCase();
  const isFiltered = wanted !== '' || island !== undefined || !routine;
  const { state, standing } = source.now();
  const now = { run: source.run, state, fix: standing.fix, at: stepScaleIn(source) };
  const events: EventView[] = [];
  let untilS = before;
  let toS: number | null = null;
  for (let reads = 0; reads < MAX_READS; reads++) {
    const records = await readBefore(
      source,
      kinds,
      untilS,
      isFiltered ? RECORDS_PER_READ : Math.min(RECORDS_PER_READ, 2 * most + 10),
    );
    toS ??= records.at(-1)?.atS ?? null;
    for (const record of records.toReversed()) {
      const event = eventOf(record, now);
      if (event === undefined || !concerns(record.record, event, island) || (!routine && isRoutine(event))) continue;
      if (wanted !== '' && !`${event.island ?? ''} ${event.kind} ${event.sentence}`.toLowerCase().includes(wanted))
        continue;
      // Events with the same timestamp stay on one page, because the timestamp is the paging cursor.
      const last = events.at(-1)?.atS;
      if ((events.length >= most && event.atS !== last) || events.length >= MAX_EVENTS)
        return { fromS: last!, toS, events };
      events.push(event);
    }
    if (records.length === 0) return { fromS: null, toS, events };
    untilS = records[0]!.atS;
  }
  return { fromS: untilS, toS, events };
}

/** The newest records before `toS`, oldest first. If the limit splits one timestamp's records, those are dropped. */
async function readBefore(
  { history }: RunSource,
  kinds: readonly RecordKind[],
  toS: number,
  most: number,
): Promise<readonly StoredRecord[]> {
  const records = await history.records({ kinds, toS, most });
  const whole = records.filter(({ atS }) => atS !== records[0]!.atS);
  return records.length < most || whole.length === 0 ? records : whole;
}

function concerns(record: RunRecord, { island }: EventView, asked: string | undefined): boolean {
  if (asked === undefined || island === asked) return true;
  if (record.kind === 'merge')
    return record.missing.includes(asked) || record.contributions.some((each) => each.island === asked);
  return record.kind === 'checkpoint' && record.missing.includes(asked);
}

type CurrentRun = Pick<Run, 'run' | 'state'> & Pick<ExplainedStatus, 'fix'> & { readonly at: StepScale };

/** Undefined for records that only the charts use. */
function eventOf({ atS, record }: StoredRecord, now: CurrentRun): EventView | undefined {
  const sentence = describeRecord({ ...record, atS }, now.at);
  if (sentence === undefined) return undefined;
  const island = 'island' in record ? record.island : null;
  return { atS, kind: record.kind, island, sentence, ...severityOf(record, now) };
}

/** A record's severity for the operator, and the command that helps. */
function severityOf(record: RunRecord, { run, state, fix }: CurrentRun): Pick<EventView, 'level' | 'fix'> {
  const of = (level: EventView['level'], fix: string | null = null) => ({ level, fix });
  switch (record.kind) {
    case 'phase': {
      const { phase } = record;
      // Suggest a fix only while the run is still in that phase.
      const isCurrent = state === phase;
      if (phase === 'failed') return of('problem', isCurrent ? fix : null);
      if (phase === 'interrupted') return of('attention', isCurrent ? fix : null);
      if (phase === 'paused') return of(isCurrent ? 'attention' : 'info', isCurrent ? fix : null);
      return of(phase === 'finished' || phase === 'training' ? 'good' : 'info');
    }
    case 'island':
      return of(record.status === 'training' ? 'good' : record.status === 'gone' ? 'attention' : 'info');
    case 'merge':
      return of(record.missing.length > record.contributions.length ? 'attention' : 'info');
    case 'evaluation':
    case 'rl-step':
    case 'rl-validation':
    case 'sample':
    case 'reach':
    case 'link':
    case 'relay-link':
    case 'downlink':
      return of('info');
    case 'evaluation-given-up':
      return of('attention');
    case 'checkpoint':
      return of(record.missing.length > 0 ? 'attention' : 'good');
    case 'offence':
      return of('problem', record.banned ? null : `heliotrope status ${run}`);
    case 'suspension':
      return of('problem', `heliotrope admit ${run} ${record.island}`);
    case 'readmission':
      return of('info');
    case 'energy-refused':
      return of('attention', 'heliotrope doctor');
    case 'examples':
      return of(record.examples === null ? 'attention' : 'info');
    case 'rl-rejected':
    case 'rl-warning':
    case 'doubted':
    case 'left-out':
    case 'took-records':
    case 'rollback':
      return of('attention');
    case 'schedule':
      return of(record.soonerAlone === undefined ? 'info' : 'attention');
    case 'plan':
      return of(record.rule === null ? 'info' : 'attention');
    case 'agreement':
    case 'energy':
    case 'progress':
      return of('info');
  }
}
