import { type ErrorCode, HelioError } from '../util/errors.ts';

/** The names of the data settings in messages. They differ for a mixture's source, and for `eval`. */
export interface DataKeys {
  readonly paths: string;
  readonly field: string;
  readonly promptField: string;
  readonly completionField: string;
  readonly validation: string;
}

/** The keys under `data`, or under a source such as `data.sources.0`. */
export const dataKeysAt = (parent: string): DataKeys => ({
  paths: `${parent}.paths`,
  field: `${parent}.field`,
  promptField: `${parent}.promptField`,
  completionField: `${parent}.completionField`,
  validation: `${parent}.validation`,
});

export type KeyedText = string | ((keys: DataKeys) => string);

const rendered = (text: KeyedText, keys: DataKeys): string => (typeof text === 'string' ? text : text(keys));

/** An error that names settings of the data. A reader does not know where they were set, but its callers do. */
export class DataError extends HelioError {
  readonly #what: KeyedText;
  readonly #remedy: KeyedText;

  constructor(code: ErrorCode, what: KeyedText, remedy: KeyedText, options?: ErrorOptions) {
    super(code, rendered(what, dataKeysAt('data')), rendered(remedy, dataKeysAt('data')), options);
    this.#what = what;
    this.#remedy = remedy;
  }

  /** @param rename gives the reader's keys from those of the caller, who may be renamed in turn */
  withKeys(rename: (keys: DataKeys) => DataKeys): DataError {
    const renamed =
      (text: KeyedText): KeyedText =>
      (keys) =>
        rendered(text, rename(keys));
    return new DataError(this.code, renamed(this.#what), renamed(this.#remedy), { cause: this });
  }
}
