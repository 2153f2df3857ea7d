import { HelioError } from '../../util/errors.ts';
import { conversationOf, textOf } from '../chat/conversation.ts';
import { isObject } from '../record-fields.ts';
import type { Document } from './records.ts';

/**
 * Version 1 of the record reader, for runs that began with it. Do not correct it: a resumed run must read the same
 * tokens as before.
 *
 * @returns undefined where the field is null
 * @throws HelioError HELIO-1003 when the line is not JSON, or has no text
 */
export function documentOfV1(line: string, source: string, field: string | undefined): Document | undefined {
  let record: unknown;
  try {
    record = JSON.parse(line);
  } catch {}
  if (!isObject(record)) throw new HelioError('HELIO-1003', `${source} is not a JSON object.`, REMEDY);
  const name = field ?? 'text';
  if (Object.hasOwn(record, name)) {
    const text = record[name];
    if (typeof text === 'string') return { source, text };
    if (text === null) return undefined;
  }
  const messages = record[field ?? 'messages'];
  if (Array.isArray(messages)) {
    const conversation = { ...conversationOf(messages, record.tools, source), isVerbatim: true };
    return { source, text: textOf(conversation), conversation };
  }
  const { prompt, completion } = record;
  if (field === undefined && typeof prompt === 'string' && typeof completion === 'string')
    return { source, prompt, text: completion };
  throw new HelioError('HELIO-1003', `${source} has no "${name}" that is a string.`, REMEDY);
}

const REMEDY =
  'This run began with an older Heliotrope, which reads one object per line with "text", "prompt" and "completion", or "messages". Convert the file, or start a new run.';
