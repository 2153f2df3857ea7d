import { tryParseJson } from '../util/attempt.ts';
import { plainNumber } from '../util/formats/exact-json.ts';
import { DataError } from './data-keys.ts';
import { shownName } from './reading-report.ts';

export type JsonObject = Readonly<Record<string, unknown>>;

export const isObject = (value: unknown): value is JsonObject =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Field names match in any case, with or without spaces, `_` and `-`. */
export function foldField(name: string): string {
  let folded = FOLDED.get(name);
  if (folded === undefined) {
    folded = name.toLowerCase().replace(/[\s_-]/g, '');
    if (FOLDED.size < 1_000 && name.length < 64) FOLDED.set(name, folded);
  }
  return folded;
}

/** Cache of normalized field names, because every record is queried for the same few dozen names. */
const FOLDED = new Map<string, string>();

/** Whether a field has no value. Data sets that mix record layouts fill unused fields with null, "" or []. */
export const isEmpty = (value: unknown): boolean =>
  value === undefined || value === null || value === '' || (Array.isArray(value) && value.length === 0);

export interface Field {
  /** The field's name as spelled in the record. */
  readonly name: string;
  readonly value: unknown;
  /** Set if `value` only approximates a number: that number, with the mark of `formats/exact-json.ts`. */
  readonly exact?: unknown;
}

/** The fields of a record or a message. It remembers which were read, so that the others can be reported. */
export class RecordFields {
  readonly #byFolded = new Map<string, Field[]>();
  readonly #read = new Set<string>();
  readonly #source: string;

  constructor(record: JsonObject, source: string) {
    this.#source = source;
    for (const [name, exact] of Object.entries(record)) {
      const value = plainNumber(exact);
      const field = Object.is(value, exact) ? { name, value } : { name, value, exact };
      const folded = foldField(name);
      const same = this.#byFolded.get(folded);
      if (same === undefined) this.#byFolded.set(folded, [field]);
      else same.push(field);
    }
  }

  /** Whether one of these fields exists, even if it is empty. */
  has(names: readonly string[]): boolean {
    return names.some((name) => this.#byFolded.has(foldField(name)) || this.#nested(name) !== undefined);
  }

  /** The first non-empty field; the exact spelling wins. Throws HELIO-1003 if two other spellings have values. */
  peek(names: readonly string[]): Field | undefined {
    for (const name of names) {
      const filled = this.#byFolded.get(foldField(name))?.filter(({ value }) => !isEmpty(value));
      if (filled === undefined) {
        const nested = this.#nested(name);
        if (nested !== undefined) return nested;
        continue;
      }
      const exact = filled.find((field) => field.name === name);
      if (exact === undefined && filled.length > 1)
        throw new DataError(
          'HELIO-1003',
          `${this.#source} has both ${shownName(filled[0]!.name)} and ${shownName(filled[1]!.name)}.`,
          ({ field }) => `Remove one, or set ${field} to the exact name of the text field.`,
        );
      if (filled.length > 0) return exact ?? filled[0];
    }
    return undefined;
  }

  /** The non-empty field at a path such as `reward_model.ground_truth`. */
  #nested(path: string): Field | undefined {
    const dot = path.indexOf('.');
    const outer = dot === -1 ? undefined : this.peek([path.slice(0, dot)]);
    const value = typeof outer?.value === 'string' ? tryParseJson(outer.value) : outer?.value;
    if (typeof value !== 'object' || value === null) return undefined;
    const inner = new RecordFields(value as JsonObject, this.#source).peek([path.slice(dot + 1)]);
    return inner && { name: `${outer!.name}.${inner.name}`, value: inner.value };
  }

  /** As {@link peek}, and the field counts as read. */
  take(names: readonly string[]): Field | undefined {
    const field = this.peek(names);
    if (field !== undefined) this.#read.add(field.name).add(field.name.split('.')[0]!);
    return field;
  }

  /** As {@link take}, and later calls do not find the field, so that its name has no other meaning. */
  remove(name: string): Field | undefined {
    const field = this.take([name]);
    this.#byFolded.delete(foldField(name));
    return field;
  }

  /** Fields that have a value and were not read. */
  unread(): readonly Field[] {
    return [...this.#byFolded.values()].flat().filter(({ name, value }) => !this.#read.has(name) && !isEmpty(value));
  }
}
