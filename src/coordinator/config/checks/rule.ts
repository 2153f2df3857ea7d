import { type Rule, SettingError } from '../../../util/setting-error.ts';

export type { Rule };

/** @throws SettingError for the first rule that is violated */
export function enforce(rules: readonly Rule[]): void {
  const rule = rules.find(({ broken }) => broken);
  if (rule !== undefined) throw new SettingError(rule.keys ?? [], rule.what, rule.remedy);
}
