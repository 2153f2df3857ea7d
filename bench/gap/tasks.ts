/** The tasks of `bench gap`, and their run files and machines. */
import { fileOf, type Source } from '../pretraining/corpus.ts';
import { BATCH_SIZE, VOLUNTEERS } from '../pretraining/workload.ts';
import type { Machine } from '../scaling/simulated-run.ts';
import type { Run } from './run.ts';

export const TEXTS = {
  novels: ['novels'],
  speeches: ['speeches', 'dictionary'],
  code: ['code'],
} as const satisfies Record<string, readonly Source[]>;

export const HALVES = ['tuning', 'held-out'] as const;

export type Task = {
  readonly id: string;
  readonly half: (typeof HALVES)[number];
  readonly text: keyof typeof TEXTS;
  readonly islands: number;
} & (
  | { readonly kind: 'pretraining'; readonly tied: boolean; readonly vocabularySize: number }
  /** The base is one island's model of a pretraining task in the same half, which has another text. */
  | { readonly kind: 'lora' | 'full'; readonly base: Task }
);

function pretraining(half: Task['half'], text: Task['text'], islands: number, tied: boolean, vocabularySize: number) {
  return { id: `${text}-${islands}`, half, text, islands, kind: 'pretraining', tied, vocabularySize } as const;
}

function fineTune(kind: 'lora' | 'full', text: Task['text'], islands: number, base: Task): Task {
  return { id: `${kind}-${text}-${islands}`, half: base.half, text, islands, kind, base };
}

const [SMALL, LARGE] = [512, 2_048];
// The first two resemble the race and the open run, on which defaults have been chosen.
const NOVELS_2 = pretraining('tuning', 'novels', 2, true, SMALL);
const SPEECHES_4 = pretraining('tuning', 'speeches', 4, false, LARGE);
const NOVELS_4 = pretraining('held-out', 'novels', 4, false, SMALL);
const SPEECHES_8 = pretraining('held-out', 'speeches', 8, true, SMALL);

/** Each half has every text, kind, embedding, vocabulary and number of islands. Never move a task to the other half. */
export const TASKS: readonly Task[] = [
  NOVELS_2,
  SPEECHES_4,
  pretraining('tuning', 'code', 8, false, SMALL),
  fineTune('lora', 'speeches', 8, NOVELS_2),
  fineTune('full', 'code', 2, SPEECHES_4),
  pretraining('held-out', 'code', 2, true, LARGE),
  NOVELS_4,
  SPEECHES_8,
  fineTune('lora', 'code', 2, NOVELS_4),
  fineTune('full', 'novels', 4, SPEECHES_8),
];

export interface Size {
  readonly model: { readonly layers: number; readonly hiddenSize: number; readonly heads: number };
  readonly sequenceLength: number;
  /** Sequences of all islands together. Every batch size divides them. */
  readonly rows: { readonly pretraining: number; readonly fineTune: number };
}

export const FULL: Size = {
  model: { layers: 2, hiddenSize: 96, heads: 3 },
  ...{ sequenceLength: 256, rows: { pretraining: 19_200, fineTune: 3_840 } },
};
export const SHORT: Size = {
  model: { layers: 2, hiddenSize: 64, heads: 2 },
  ...{ sequenceLength: 64, rows: { pretraining: 12_288, fineTune: 3_072 } },
};

/** Steps and transfers take as long as those of the open run. */
const STEP_MS = 3_500;
const LINK_PARAMETERS = 10.2e6;
/** Each island crashes at random, on average this often in a run, and is present for this share of the time. */
const [CRASHES, PRESENT_SHARE] = [2, 3 / 4];

/** The open run's homes. The failure times depend on the seed, and not on the run's settings. */
function changingMachines(islands: number, rows: number): readonly Machine[] {
  const homes = VOLUNTEERS.islands.slice(0, islands);
  const stepsPerMs = PRESENT_SHARE * homes.reduce((sum, { slowdown }) => sum + 1 / (STEP_MS * slowdown), 0);
  const cycleMs = rows / BATCH_SIZE / stepsPerMs / CRASHES;
  return homes.map(({ slowdown, link }) => ({
    ...{ stepMs: STEP_MS * slowdown, roundTripMs: link!.roundTripMs, linkParameters: LINK_PARAMETERS },
    ...{ upBitsPerS: link!.bitsPerS, downBitsPerS: link!.downBitsPerS! },
    failures: { everyMs: PRESENT_SHARE * cycleMs, backMs: (1 - PRESENT_SHARE) * cycleMs },
  }));
}

/**
 * A task's runs with the default settings: on changing islands, and on one island with their mean global batch.
 *
 * @param corpus folder of the texts
 * @param base folder of a fine-tune's base model
 */
export function runsOf(task: Task, size: Size, seed: number, corpus: string, base: string | undefined) {
  const rows = size.rows[task.kind === 'pretraining' ? 'pretraining' : 'fineTune'];
  const files = (split: Parameters<typeof fileOf>[2]) => TEXTS[task.text].map((each) => fileOf(corpus, each, split));
  const model =
    task.kind === 'pretraining'
      ? { model: { ...size.model, tieEmbeddings: task.tied }, tokenizer: { vocabularySize: task.vocabularySize } }
      : { model: { base, ...(task.kind === 'lora' && { lora: {} }) } };
  const runOf = (machines: readonly Machine[], batchSize: number): Run => ({
    runFile: {
      ...{ ...model, data: { paths: files('train'), validation: files('validation') }, seed },
      ...{ sequenceLength: size.sequenceLength, islands: machines.length, batchSize },
      ...{ stop: { totalSteps: rows / batchSize }, evaluation: { everyMerges: 1e6, tokens: 32_768 } },
    },
    machines,
    testFiles: files('test'),
  });
  return {
    changing: runOf(changingMachines(task.islands, rows), BATCH_SIZE),
    alone: runOf([{ stepMs: STEP_MS }], PRESENT_SHARE * task.islands * BATCH_SIZE),
  };
}
