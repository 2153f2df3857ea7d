/** Warnings about settings that the user gave and that change nothing. Run-file keys and options each have a table. */

export interface NoEffectRule<Situation> {
  /** The settings that the rule covers. The name of a section, such as `inner`, covers all its keys. */
  readonly names: readonly string[];
  readonly when: (situation: Situation) => boolean;
  /** Completes the sentence "NAME has no effect …". */
  readonly why: string | ((situation: Situation) => string);
  /** The alternative to removing the setting, in the imperative. */
  readonly or?: string;
}

/**
 * One warning for each rule that applies to a given setting. Only its first such rule reports a setting.
 * @param label how the user spells a setting
 */
export function noEffectWarnings<Situation>(
  rules: readonly NoEffectRule<Situation>[],
  given: readonly string[],
  situation: Situation,
  label = (name: string): string => name,
): readonly string[] {
  const unreported = new Set(given);
  return rules.flatMap(({ names, when, why, or }) => {
    const ignored = [...unreported].filter((key) => names.some((name) => key === name || key.startsWith(`${name}.`)));
    if (ignored.length === 0 || !when(situation)) return [];
    for (const key of ignored) unreported.delete(key);
    const subject = new Intl.ListFormat('en-GB').format(ignored.map(label));
    const [verb, pronoun] = ignored.length === 1 ? ['has', 'it'] : ['have', 'them'];
    const reason = typeof why === 'string' ? why : why(situation);
    return [`${subject} ${verb} no effect ${reason}. Remove ${pronoun}${or === undefined ? '' : `, or ${or}`}.`];
  });
}
