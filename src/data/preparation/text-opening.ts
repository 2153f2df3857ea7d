import type { Document, Passages } from '../../data/text/corpus.ts';
import type { DataSummary } from './data-summary.ts';

const ANSWERED_RECORDS = 32;

/** The first records that have an answer. */
export function answeredRecordsOf(passages: Passages): readonly Document[] {
  const first: Document[] = [];
  for (const document of passages.documents()) if (first.push(document) >= ANSWERED_RECORDS) break;
  return first.filter(({ prompt, conversation }) => (prompt ?? conversation) !== undefined);
}

/** The default prompt for samples, taken from validation text so that the model has not seen its continuation. */
export function openingOf(heldOut: Passages): Pick<DataSummary, 'opening' | 'isChat'> {
  for (const { text, prompt, conversation } of heldOut.documents()) {
    const question = conversation?.messages.find(({ role }) => role === 'user')?.content;
    if (typeof question === 'string' && question !== '')
      return { opening: question.slice(0, QUESTION_CHARACTERS), isChat: true };
    const words = (prompt ?? text).trim().split(/\s+/u).slice(0, OPENING_WORDS).join(' ');
    // Limits text in languages without spaces, and cuts by code point.
    const opening = [...words].slice(0, OPENING_CHARACTERS).join('');
    if (opening !== '') return { opening };
  }
  return {};
}
const OPENING_WORDS = 4;
const OPENING_CHARACTERS = 60;
const QUESTION_CHARACTERS = 1_000;
