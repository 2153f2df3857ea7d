/** Refuses fields that would change what is learned, but that training cannot honor: media, masks, weights, verdicts. */

import { HelioError } from '../../util/errors.ts';
import type { KeyedText } from '../data-keys.ts';
import { type ReadingReport, shownName } from '../reading-report.ts';
import type { Field } from '../record-fields.ts';
import { MASKS, MEDIA, VERDICTS, WEIGHTS } from './field-names.ts';
import { type Reading, refusal } from './record-reading.ts';

/** Throws if a record has a field that would change what is learned but that training does not support. */
export function refuseUnsupported(reading: Reading): void {
  const refuse = (field: Field | undefined, why: string, remedy: string): void => {
    if (field !== undefined) throw refusal(reading, `has ${shownName(field.name)}, ${why}`, remedy);
  };
  const { fields } = reading;
  refuse(fields.peek(MEDIA), 'and a language model reads only text', 'Remove these records, or the field.');
  const unread = (names: readonly string[]): Field | undefined => {
    const field = fields.peek(names);
    return field !== undefined && fields.unread().includes(field) ? field : undefined;
  };
  refuse(
    unread(['choices', 'options']),
    'which the prompt would lack',
    'Write them into the prompt, and remove the field.',
  );
  const verdict = unread(VERDICTS);
  if (verdict?.value === false)
    refuse(verdict, 'which is false and marks an answer to avoid', 'Keep only the records where it is true.');
  if (reading.report === undefined || typeof verdict?.value !== 'number') return;
  if (verdict.value === 0) reading.report.add(ZERO_LABEL, reading.source);
  if (verdict.value > 1) reading.report.hasClassNumbers = true;
}

const ZERO_LABEL = 'Trained on as a good answer, although its label is 0';

/** @throws HelioError HELIO-1003 if answers are labelled with only 0 and 1, as bad and good answers are for KTO */
export function refuseZeroVerdicts(report: ReadingReport): void {
  const source = report.firstOf(ZERO_LABEL);
  if (source === undefined || report.hasClassNumbers) return;
  throw new HelioError(
    'HELIO-1003',
    `${source} has a label of 0, which may mark an answer to avoid.`,
    'Keep only the records where it is 1. If it is a class number, remove or rename the field.',
  );
}

/** @returns false for a weight of 0 @throws HelioError for token masks, and for weights other than 0 and 1 */
export function hasWeight(reading: Reading): boolean {
  const remedy: KeyedText = ({ field }) =>
    `Remove the field. If it is only metadata of a plain text, set ${field} to the text field.`;
  const mask = reading.fields.peek(MASKS);
  if (mask !== undefined) throw refusal(reading, `has ${shownName(mask.name)}, and masks are not read`, remedy);
  const weight = reading.fields.take(WEIGHTS);
  if (weight === undefined) return true;
  const value = typeof weight.value === 'object' ? Number.NaN : Number(weight.value);
  if (value === 0 || value === 1) return value === 1;
  throw refusal(reading, `has a ${shownName(weight.name)} other than 0 or 1, and records cannot be weighted`, remedy);
}
