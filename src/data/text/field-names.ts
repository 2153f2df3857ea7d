import { RecordFields } from '../record-fields.ts';

/** The field names that training, RL and tasks recognize, in order of preference. A dot selects a nested field. */

export const TEXT = ['text'];
export const MESSAGES = ['messages', 'conversations', 'conversation', 'contents'];
export const SYSTEM_PROMPTS = ['system', 'system_prompt'];
const CONTEXTS = ['input', 'context'];
export const CHOSEN = ['chosen', 'chosen_response', 'preferred_output'];
export const REJECTED = ['rejected', 'rejected_response', 'non_preferred_output'];
export const VERDICTS = ['label', 'kto_tag'];
export const WEIGHTS = ['weight', 'sample_weight', 'loss_weight'];
export const MASKS = ['loss_mask', 'completion_mask', 'assistant_masks', 'train_on_turns'];
export const MEDIA = ['image', 'images', 'audio', 'audios', 'video', 'videos'];
export const CHOICES = ['choices', 'options', 'endings'];
/** One choice per column: A, (b), option_1. */
export const CHOICE_COLUMN = /^(?:\(?[a-j][).]?|(?:choice|option|answer|ending|sol)[ _-]?(?:[a-j]|\d+))$/i;
/** Fields that name the correct choice. */
export const CHOICE_KEYS = ['answerkey', 'label', 'gold'];

/** Prompts that become a user's message if the tokenizer has a chat template. */
export const INSTRUCTIONS = ['instruction', 'question', 'query', 'problem'];
const WRITTEN_ANSWERS = ['completion', 'response', 'output'];
const GROUND_TRUTHS = ['target', 'ground_truth', 'reward_model.ground_truth', 'final_answer', 'answers'];

const NAMES_V3 = {
  prompts: ['prompt', 'instruction', 'question', 'query', 'input'],
  contexts: CONTEXTS,
  completions: [...WRITTEN_ANSWERS, 'answer'],
};
export const NAMES = {
  prompts: ['prompt', ...INSTRUCTIONS, 'input', 'ctx', 'goal'],
  contexts: [...CONTEXTS, 'passage'],
  /** Training prefers a worked solution to its final answer. */
  completions: [...WRITTEN_ANSWERS, 'solution', 'answer', ...GROUND_TRUTHS],
};
/** Scoring prefers the final answer. */
export const REFERENCES = ['answer', 'solution', ...GROUND_TRUTHS, ...WRITTEN_ANSWERS];

/** Whether a run began before version 4 of the text reader. Undefined means the newest version. */
export const isBeforeV4 = (version: number | undefined): boolean => version !== undefined && version < 4;

/** Whether a run began before version 5 of the text reader. */
export const isBeforeV5 = (version: number | undefined): boolean => version !== undefined && version < 5;

/**
 * Version 6 gives Parquet's single-precision numbers their own digits, and is otherwise version 5. Only runs that train
 * on such numbers use it, so that islands of earlier releases can read all others.
 */
export const SINGLE_PRECISION_READER = 6;

export const namesOf = (version: number | undefined): typeof NAMES => (isBeforeV4(version) ? NAMES_V3 : NAMES);

export const fieldsNamed = (columns: readonly string[]): RecordFields =>
  new RecordFields(Object.fromEntries(columns.map((name) => [name, null])), '');

/** The column that holds a field, which may be nested. */
export const columnOf = (name: string): string => name.split('.')[0]!;

export const CLASSIFIED_TEXTS = [...TEXT, 'sentence', 'review', 'tweet', 'comment', 'content', 'message'];
export const LABELS = ['label', 'labels', 'class', 'sentiment', 'intent'];

/** Whether these are the fields of a text and its class. */
export const isClassification = (fields: RecordFields): boolean =>
  fields.has([...CLASSIFIED_TEXTS, 'sentence1', 'premise']) && fields.has(LABELS);
