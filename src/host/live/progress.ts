import { emptyMap, entryOf, type PersistentMap, withEntry } from '../../coordinator/core/persistent-map.ts';
import type { Phase } from '../../coordinator/core/state.ts';
import type { LiveRecord } from '../../coordinator/report/records.ts';
import { reportedLoss } from '../../exchange/protocol/messages.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';

/** Sliding-window rate of a counter, measured from a sample that is between half a window and a full window old. */
export interface RateWindow {
  readonly from: Mark;
  readonly next: Mark;
}
interface Mark {
  readonly atS: number;
  readonly value: number;
}

/** Adds a sample. The window resets if the counter or the clock goes backward. */
export function addRateSample(before: RateWindow | null, atS: number, value: number, windowS: number): RateWindow {
  const mark = { atS, value };
  if (before === null || value < before.next.value || atS < before.next.atS) return { from: mark, next: mark };
  return atS - before.next.atS < windowS / 2 ? before : { from: before.next, next: mark };
}

/** The rate per second, or null until time has passed. */
export const ratePerS = ({ from }: RateWindow, atS: number, value: number): number | null =>
  atS > from.atS ? (value - from.value) / (atS - from.atS) : null;

/** A run's current progress, folded from its records, so that the dashboard and every terminal show the same values. */
export interface View {
  readonly phase: Phase;
  readonly totalSteps: number;
  readonly runStep: number;
  /** Time of the latest record, on the coordinator's clock. */
  readonly atS: number;
  readonly islands: PersistentMap<IslandRow>;
  /** The number of training islands and the sum of their steps. */
  readonly training: { readonly islands: number; readonly steps: number };
  /** Set if the islands share the run's steps: the run's step is then the sum of theirs, divided by this number. */
  readonly sharedAmong?: number | undefined;
  /** The steps that the training islands have reported since the last merge. */
  readonly unmergedSteps: number;
  /** The most recent validation losses. */
  readonly validation: readonly { readonly runStep: number; readonly loss: number }[];
  /** Step rate while the run is training. */
  readonly pace: RateWindow | null;
}

export interface IslandRow {
  readonly status: string;
  readonly step: number;
  /** The run's step when the island reported `step`; null if it has not since its status changed. */
  readonly reportedAtStep: number | null;
  /** Tokens, or examples for non-text data. */
  readonly tokens: number;
  readonly loss: number | null;
  readonly sentBytes: number;
  /** Time of the island's last progress report. */
  readonly heardS: number;
  /** Token rate while the island is training. */
  readonly pace: RateWindow | null;
}

/** Rate windows. The run's is longer, because the run advances merge by merge and is extrapolated over hours. */
const ISLAND_WINDOW_S = 20;
const RUN_WINDOW_S = 600;
/** An island has no throughput once it has reported nothing for this long. */
const STALE_AFTER_S = 60;
const MAX_VALIDATIONS = 60;

/** @param at the step and phase of a resumed run */
export const emptyView = (
  totalSteps: number,
  at: Partial<Pick<View, 'runStep' | 'phase' | 'sharedAmong'>> = {},
): View => ({
  phase: 'gathering',
  totalSteps,
  runStep: 0,
  atS: 0,
  islands: emptyMap,
  training: { islands: 0, steps: 0 },
  unmergedSteps: 0,
  validation: [],
  pace: null,
  ...at,
});

const NEW_ROW: IslandRow = {
  status: 'joining',
  step: 0,
  reportedAtStep: null,
  tokens: 0,
  loss: null,
  sentBytes: 0,
  heardS: 0,
  pace: null,
};

export function fold(before: View, record: LiveRecord): View {
  const { atS } = record;
  const view = { ...before, atS };
  switch (record.kind) {
    case 'phase':
      return {
        ...view,
        phase: record.phase,
        pace: record.phase === 'training' ? addRateSample(null, atS, stepsDone(view), RUN_WINDOW_S) : null,
      };
    case 'island':
      return withIsland(view, record, { status: record.status, pace: null, reportedAtStep: null });
    case 'progress': {
      const { step, tokens } = record.progress;
      const { pace } = entryOf(view.islands, record.island) ?? NEW_ROW;
      return withStepRate(
        withIsland(view, record, {
          step,
          reportedAtStep: view.runStep,
          tokens,
          loss: reportedLoss(record.progress),
          heardS: atS,
          pace: addRateSample(pace, atS, tokens, ISLAND_WINDOW_S),
        }),
      );
    }
    case 'merge':
      return withStepRate(
        record.runStep > view.runStep ? { ...view, runStep: record.runStep, unmergedSteps: 0 } : view,
      );
    case 'evaluation': {
      const { runStep, loss } = record;
      return { ...view, validation: [...view.validation, { runStep, loss }].slice(-MAX_VALIDATIONS) };
    }
    case 'rollback': {
      const validation = view.validation.filter(({ runStep }) => runStep <= record.toStep);
      // Every island is disconnected.
      return {
        ...emptyView(view.totalSteps, { runStep: record.toStep, sharedAmong: view.sharedAmong }),
        atS,
        validation,
      };
    }
    case 'evaluation-given-up':
    case 'agreement':
    case 'took-records':
    case 'schedule':
    case 'plan':
    case 'examples':
    case 'doubted':
    case 'left-out':
    case 'reach':
    case 'link':
    case 'relay-link':
    case 'downlink':
    case 'checkpoint':
    case 'sample':
    case 'energy':
    case 'energy-refused':
    case 'offence':
    case 'suspension':
    case 'readmission':
    case 'rl-step':
    case 'rl-validation':
    case 'rl-rejected':
    case 'rl-warning':
      return view;
  }
}

function withIsland(
  view: View,
  { island, sentBytes }: LiveRecord & { readonly island: string },
  change: Partial<IslandRow>,
): View {
  const before = entryOf(view.islands, island) ?? NEW_ROW;
  const after = { ...before, sentBytes: sentBytes ?? before.sentBytes, ...change };
  const [gone, come] = [countOf(before), countOf(after)];
  const training = {
    islands: view.training.islands - gone.islands + come.islands,
    steps: view.training.steps - gone.steps + come.steps,
  };
  const unmergedSteps = view.unmergedSteps - unmergedOf(before, view) + unmergedOf(after, view);
  return { ...view, training, unmergedSteps, islands: withEntry(view.islands, island, after) };
}

const withStepRate = (view: View): View =>
  view.phase === 'training'
    ? { ...view, pace: addRateSample(view.pace, view.atS, stepsDone(view), RUN_WINDOW_S) }
    : view;

const countOf = ({ status, step }: IslandRow): View['training'] =>
  status === 'training' ? { islands: 1, steps: step } : { islands: 0, steps: 0 };

/** The steps that an island has reported since the last merge. */
export const unmergedOf = ({ status, step, reportedAtStep }: IslandRow, { runStep }: View): number =>
  status === 'training' && reportedAtStep === runStep ? Math.max(0, step - runStep) : 0;

/** The merged step, plus what a merge of the round in progress would add to it. */
export function stepsDone({ training, totalSteps, runStep, sharedAmong, unmergedSteps }: View): number {
  if (sharedAmong !== undefined) return Math.min(totalSteps, runStep + unmergedSteps / sharedAmong);
  const mean = training.islands === 0 ? runStep : training.steps / training.islands;
  return Math.min(totalSteps, Math.max(mean, runStep));
}

/** An island's tokens per second, including waiting and communication. @param nowS on the coordinator's clock */
export function islandThroughput({ islands, atS }: View, island: string, nowS = atS): number | null {
  const { status, heardS, pace, tokens } = entryOf(islands, island) ?? NEW_ROW;
  return status !== 'training' || pace === null || nowS - heardS > STALE_AFTER_S
    ? null
    : ratePerS(pace, heardS, tokens);
}

/** Estimated seconds until the last step, at the recent rate. Null until a rate is known. */
export function remainingS(view: View): number | null {
  if (isEndless(view.totalSteps)) return null;
  const done = stepsDone(view);
  const rate = view.pace === null ? null : ratePerS(view.pace, view.atS, done);
  return rate === null || rate <= 0 ? null : (view.totalSteps - done) / rate;
}
