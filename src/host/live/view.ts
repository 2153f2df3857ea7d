import { emptyMap, entryOf, type PersistentMap, withEntry } from '../../coordinator/persistent-map.ts';
import type { Phase } from '../../coordinator/state.ts';
import { toldLoss } from '../../protocol/messages.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import type { LiveRecord } from '../../report/records.ts';
import { type Growth, grown, perS } from './growth.ts';

/** What a run does now: folded from its records, so that its page and every terminal say the same of it. */
export interface View {
  readonly phase: Phase;
  readonly totalSteps: number;
  readonly runStep: number;
  /** Of the newest record, by its coordinator's clock. */
  readonly atS: number;
  readonly islands: PersistentMap<IslandRow>;
  /** Of the islands that train: how many, and the sum of their steps. */
  readonly training: { readonly islands: number; readonly steps: number };
  /** The newest validations. */
  readonly validation: readonly { readonly runStep: number; readonly loss: number }[];
  /** Of its steps while it trains. */
  readonly pace: Growth | null;
}

export interface IslandRow {
  readonly status: string;
  readonly step: number;
  /** Or examples. */
  readonly tokens: number;
  readonly loss: number | null;
  readonly sentBytes: number;
  /** When it last said something of its progress. */
  readonly heardS: number;
  /** Of its tokens while it trains. */
  readonly pace: Growth | null;
}

/** Over how long the pace of an island is taken, and that of the run: it comes merge by merge, and is asked what it will be for hours. */
const ISLAND_S = 20;
const RUN_S = 600;
/** An island that says nothing for so long has no pace. */
const SILENT_S = 60;
const MOST_VALIDATIONS = 60;

/** @param at where a run stands that was begun before */
export const emptyView = (totalSteps: number, at: Partial<Pick<View, 'runStep' | 'phase'>> = {}): View => ({
  phase: 'gathering',
  totalSteps,
  runStep: 0,
  atS: 0,
  islands: emptyMap,
  training: { islands: 0, steps: 0 },
  validation: [],
  pace: null,
  ...at,
});

const NEW_ROW: IslandRow = {
  status: 'joining',
  step: 0,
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
        pace: record.phase === 'training' ? grown(null, atS, stepsDone(view), RUN_S) : null,
      };
    case 'island':
      return withIsland(view, record, { status: record.status, pace: null });
    case 'progress': {
      const { step, tokens } = record.progress;
      const { pace } = entryOf(view.islands, record.island) ?? NEW_ROW;
      return paced(
        withIsland(view, record, {
          step,
          tokens,
          loss: toldLoss(record.progress),
          heardS: atS,
          pace: grown(pace, atS, tokens, ISLAND_S),
        }),
      );
    }
    case 'merge':
      return paced({ ...view, runStep: Math.max(view.runStep, record.runStep) });
    case 'evaluation': {
      const { runStep, loss } = record;
      return { ...view, validation: [...view.validation, { runStep, loss }].slice(-MOST_VALIDATIONS) };
    }
    case 'evaluation-given-up':
    case 'agreement':
    case 'took-records':
    case 'plan':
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
  return { ...view, training, islands: withEntry(view.islands, island, after) };
}

const paced = (view: View): View =>
  view.phase === 'training' ? { ...view, pace: grown(view.pace, view.atS, stepsDone(view), RUN_S) } : view;

const countOf = ({ status, step }: IslandRow): View['training'] =>
  status === 'training' ? { islands: 1, steps: step } : { islands: 0, steps: 0 };

/** Of the islands that train, on average; never less than is merged. */
export function stepsDone({ training, totalSteps, runStep }: View): number {
  const mean = training.islands === 0 ? runStep : training.steps / training.islands;
  return Math.min(totalSteps, Math.max(mean, runStep));
}

/**
 * What an island trains a second, waiting and exchanging included.
 *
 * @param nowS by the coordinator's clock
 */
export function speedOf({ islands, atS }: View, island: string, nowS = atS): number | null {
  const { status, heardS, pace, tokens } = entryOf(islands, island) ?? NEW_ROW;
  return status !== 'training' || pace === null || nowS - heardS > SILENT_S ? null : perS(pace, heardS, tokens);
}

/** Seconds until the last step, at the pace of the last minutes; null while there is no pace. */
export function leftS(view: View): number | null {
  if (isEndless(view.totalSteps)) return null;
  const done = stepsDone(view);
  const rate = view.pace === null ? null : perS(view.pace, view.atS, done);
  return rate === null || rate <= 0 ? null : (view.totalSteps - done) / rate;
}
