import { SettingError } from '../../util/setting-error.ts';

/** A rule against conflicting settings: whether it is violated, the problem and the remedy. */
export interface Rule {
  readonly broken: boolean;
  /** The run-file keys whose line the error may name, the most relevant first. */
  readonly keys?: readonly string[];
  readonly what: string;
  readonly remedy: string;
}

/** @throws SettingError for the first rule that is violated */
export function enforce(rules: readonly Rule[]): void {
  const rule = rules.find(({ broken }) => broken);
  if (rule !== undefined) throw new SettingError(rule.keys ?? [], rule.what, rule.remedy);
}
