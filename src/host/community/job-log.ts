import { MergedSteps } from '../../api/schemas/progress.ts';
import { describeRecord } from '../../coordinator/report/describe-record.ts';
import { machineOf } from '../../coordinator/report/machine-work.ts';
import type { LiveRecord, ServeLine } from '../../coordinator/report/records.ts';
import { integer } from '../../util/format.ts';
import type { LogLevel } from './job-store.ts';
import { type MachineNames, renamedIsland } from './machine-names.ts';
import { noticeForTenant } from './tenant-errors.ts';

export interface LogEntry {
  readonly level: LogLevel;
  readonly text: string;
}

type IslandRecord = Extract<LiveRecord, { readonly kind: 'island' }>;

interface RunMemory {
  readonly statuses: Map<string, IslandRecord['status']>;
  /** Islands that have had to wait since they joined, and have not trained yet. */
  readonly unstarted: Set<string>;
  readonly merged: MergedSteps;
  isEnding: boolean;
  names?: MachineNames | undefined;
}

/** More than a host runs at a time. A run that fails or moves to another host sends no last line. */
const MAX_RUNS = 1_000;
const ENDING_PHASES: ReadonlySet<string> = new Set(['concluding', 'finished', 'interrupted', 'failed']);

/** Turns the output of jobs' runs into log entries about the job and its machines. Validation losses are not included. */
export class JobLog {
  readonly #runs = new Map<string, RunMemory>();

  entriesOf(run: string, line: ServeLine, names?: MachineNames): readonly LogEntry[] {
    if (line.kind === 'serving' || line.kind === 'result') this.#runs.delete(run);
    if (line.kind !== 'notice' && line.kind !== 'record' && line.kind !== 'serving') return [];
    const memory: RunMemory = this.#runs.get(run) ?? {
      statuses: new Map(),
      unstarted: new Set(),
      merged: new MergedSteps(),
      isEnding: false,
    };
    memory.names = names ?? memory.names;
    this.#runs.set(run, memory);
    if (this.#runs.size > MAX_RUNS) this.#runs.delete(this.#runs.keys().next().value!);
    if (line.kind === 'record') return entriesOfRecord(line.record, memory);
    if (line.kind === 'serving') {
      memory.merged.take(line.fromStep, line.work?.steps);
      return [];
    }
    const text = noticeForTenant(line);
    if (text === undefined) return [];
    return [{ level: line.isDetail === true ? 'detail' : 'info', text: withMachineNames(text, memory) }];
  }

  /** A run's step in the count of the job's progress. */
  stepAt(run: string, runStep: number): string {
    return integer(this.#runs.get(run)?.merged.at(runStep) ?? runStep);
  }
}

const nameOf = (island: string, { names }: RunMemory): string => machineOf(renamedIsland(island, names));

const withMachineNames = (text: string, memory: RunMemory): string =>
  text.replace(/\w(?:[\w.-]*\w)?/g, (word) => (memory.statuses.has(word) ? nameOf(word, memory) : word));

function entriesOfRecord(record: LiveRecord, memory: RunMemory): readonly LogEntry[] {
  const withDetail = (level: LogLevel, text?: string): readonly LogEntry[] => [
    ...(text === undefined ? [] : [{ level, text }]),
    { level: 'detail', text: describeRecord(record, memory.merged.at)! },
  ];
  memory.merged.observe(record);
  switch (record.kind) {
    case 'phase':
      memory.isEnding = ENDING_PHASES.has(record.phase);
      return [];
    case 'island': {
      const before = memory.statuses.get(record.island);
      memory.statuses.set(record.island, record.status);
      if (before === 'joining' && record.status === 'away') memory.unstarted.add(record.island);
      const isUnstarted = memory.unstarted.has(record.island);
      if (record.status !== 'away') memory.unstarted.delete(record.island);
      return before === record.status || memory.isEnding
        ? []
        : withDetail('info', changeText(nameOf(record.island, memory), record, before, isUnstarted));
    }
    case 'offence':
      return withDetail(
        'warn',
        record.banned
          ? `The machine ${nameOf(record.island, memory)} sent invalid work, and is excluded from the job.`
          : undefined,
      );
    case 'suspension':
      return withDetail(
        'warn',
        `The machine ${nameOf(record.island, memory)} is suspended from the job: ${record.reason}.`,
      );
    case 'rollback':
      return withDetail(
        'warn',
        `The job returns from step ${integer(memory.merged.at(record.fromStep))} to step ${integer(memory.merged.at(record.toStep))}, ${record.skippedSteps === undefined ? 'to undo invalid work' : `after a loss spike: ${record.reason}`}.`,
      );
    case 'evaluation-given-up':
      return withDetail('warn', `Step ${integer(memory.merged.at(record.runStep))}: the model could not be validated.`);
    case 'rl-validation':
      return [
        {
          level: 'info',
          text: `Step ${integer(memory.merged.at(record.runStep))}: held-out reward ${record.reward.toFixed(4)}.`,
        },
      ];
    case 'rl-warning':
      return [{ level: 'warn', text: withMachineNames(describeRecord(record, memory.merged.at)!, memory) }];
    default:
      return [];
  }
}

function changeText(
  name: string,
  { status }: IslandRecord,
  before: IslandRecord['status'] | undefined,
  isUnstarted: boolean,
): string | undefined {
  const machine = `The machine ${name}`;
  switch (status) {
    case 'joining':
      return before === undefined ? `${machine} is loading the model.` : undefined;
    case 'training':
      return `${machine} is training${before === 'away' && !isUnstarted ? ' again' : ''}.`;
    case 'away':
      return isUnstarted ? `${machine} is ready and is waiting to train.` : `${machine} has paused.`;
    case 'gone':
      return before === undefined ? undefined : `${machine} has left the job.`;
    default:
      return undefined;
  }
}
