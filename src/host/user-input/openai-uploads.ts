/** Reads what OpenAI's clients upload. These functions run in a reader's process. */
import { createReadStream } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import { RecordFields } from '../../data/record-fields.ts';
import { isPreferencePair } from '../../data/text/preference-pairs.ts';
import { HelioError } from '../../util/errors.ts';
import { parseJsonRecord, splitJsonRecords } from '../../util/formats/json-records.ts';
import { chunkDecoder, detectEncoding } from '../../util/formats/text-encoding.ts';

export interface FormFile {
  readonly name: string;
  readonly bytes: Uint8Array;
}

/** A valid form has four fields at most, so the first of these always show why a longer one is invalid. */
const MAX_FIELDS = 16;
const MAX_RECORD_BYTES = 8 * 2 ** 20;

/** The fields of a multipart body, or undefined if it is malformed. */
export async function readForm(
  body: Uint8Array<ArrayBuffer>,
  contentType: string,
): Promise<Record<string, string | FormFile> | undefined> {
  const form = await new Response(body, { headers: { 'content-type': contentType } }).formData().catch(() => undefined);
  if (form === undefined) return undefined;
  const fields = [...new Map(form)].slice(0, MAX_FIELDS).map(async ([key, value]) => {
    const read = typeof value === 'string' ? value : { name: value.name.slice(-1_024), bytes: await value.bytes() };
    return [key.slice(0, 200), read] as const;
  });
  return Object.fromEntries(await Promise.all(fields));
}

/**
 * Whether a file begins with a preference pair. Accepts the encodings and layouts that training does.
 * @returns undefined if it does not begin with a valid record
 */
export async function hasPairs(file: string): Promise<boolean | undefined> {
  const start = await buffer(createReadStream(file, { end: MAX_RECORD_BYTES }));
  const source = { name: file, code: 'HELIO-1003' } as const;
  let record: unknown;
  try {
    const text = chunkDecoder(detectEncoding(start, source, true), source)(start);
    const [first] = splitJsonRecords([text.replace(/\r\n?/g, '\n')], source, true);
    record = first && parseJsonRecord(first.json, source);
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
  }
  return record === undefined ? undefined : isPreferencePair(new RecordFields(Object(record), 'The first record'));
}
