import { HelioError } from '../../util/errors.ts';

/** A rule against conflicting settings: whether it is violated, the problem and the remedy. */
export interface Rule {
  readonly broken: boolean;
  /** The run-file keys whose line the error may name, the most relevant first. */
  readonly keys?: readonly string[];
  readonly what: string;
  readonly remedy: string;
}

/** Settings of a run file that conflict. `setting-lines.ts` adds their line. */
export class SettingError extends HelioError {
  readonly keys: readonly string[];

  /** @param keys as in {@link Rule} */
  constructor(keys: readonly string[], what: string, remedy: string) {
    super('HELIO-1001', what, remedy);
    this.keys = keys;
  }
}

/** @throws SettingError for the first rule that is violated */
export function enforce(rules: readonly Rule[]): void {
  const rule = rules.find(({ broken }) => broken);
  if (rule !== undefined) throw new SettingError(rule.keys ?? [], rule.what, rule.remedy);
}
