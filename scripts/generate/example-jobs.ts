/** Resolves example run files for the tables of defaults, as a new run does. No data or model is read. */
import type { DataFacts } from '../../src/coordinator/config/defaults/facts.ts';
import { draftOf, writtenOf } from '../../src/coordinator/config/draft.ts';
import { resolve } from '../../src/coordinator/config/resolve.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { withRecordDefaults } from '../../src/coordinator/run/prepare/data-defaults.ts';
import type { RecordSurvey } from '../../src/data/preparation/record-survey.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';

export const LORA = { model: { base: 'base', lora: {} } };
export const RL = { rl: { reward: 'exact' } };
export const TABLE = { data: { table: 'rows.csv', target: 'label' } };
export const BASE = { contextLength: 131_072, width: 1_024 };

const sourceOf = (file: object): string => JSON.stringify({ data: 'text.txt', ...file });

/** The job before its data are read. */
export const jobOf = (file: object, baseWidth = BASE.width): Job =>
  resolveJob(parseRunFile(sourceOf(file), 'run.yaml'), 'run', { baseWidth });

const draftFor = (file: object): Job =>
  draftOf(parseRunFile(sourceOf({ name: 'run', ...file }), 'run.yaml'), file, 'model' in file ? BASE : {});

/** The job once its data are counted. */
export const countedJobOf = (draft: Job, data: Omit<DataFacts, 'validation'>): Job =>
  resolve(writtenOf(draft), { ...BASE, data: { validation: 0, ...data } }).job;

export const tableJobOf = (rows: number, task: 'classification' | 'regression', file: object = {}): Job =>
  countedJobOf(draftFor({ ...TABLE, ...file }), { training: rows, task, targets: { perStep: 1, perEpoch: rows } });

/** A LoRA fine-tune of {@link BASE} on groups of equally long records. */
export function recordsJobOf(
  kind: RecordSurvey['kind'],
  groups: readonly (readonly [count: number, tokens: number])[],
  file: object = {},
): Job {
  const count = groups.reduce((sum, [records]) => sum + records, 0);
  const survey: RecordSurvey = {
    kind,
    count,
    heldOutCount: 0,
    meanTokens: groups.reduce((sum, [records, tokens]) => sum + records * tokens, 0) / count,
    maxTokens: Math.max(...groups.map(([, tokens]) => tokens)),
    isExact: true,
    tokenIds: new Set(),
    training: groups.map(([weight, tokens]) => ({
      kind,
      source: 'records.jsonl',
      weight,
      sequences: [{ tokens, targets: [[1, tokens]] }],
    })),
    heldOut: [],
  };
  return withRecordDefaults(draftFor({ data: 'records.jsonl', ...LORA, ...file }), survey, BASE);
}
