import { type ErrorCode, HelioError } from './errors.ts';

/** Settings of a run file that conflict. `config/checks/setting-lines.ts` adds their line. */
export class SettingError extends HelioError {
  /** The run-file keys whose line the error may name, the most relevant first. */
  readonly keys: readonly string[];

  constructor(keys: readonly string[], what: string, remedy: string, code: ErrorCode = 'HELIO-1001') {
    super(code, what, remedy);
    this.keys = keys;
  }
}

/** Settings that do not fit the model's dimensions, layers or vocabulary. */
export class ModelSettingError extends SettingError {
  constructor(keys: readonly string[], what: string, remedy: string) {
    super(keys, what, remedy, 'HELIO-1002');
  }
}

/** A rule against conflicting settings: whether it is violated, the problem and the remedy. */
export interface Rule {
  readonly broken: boolean;
  /** The run-file keys whose line the error may name, the most relevant first. */
  readonly keys?: readonly string[];
  readonly what: string;
  readonly remedy: string;
}
