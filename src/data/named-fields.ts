/** The fields that a run file names in place of a known record layout. */

/** `data.promptField` and `data.completionField`, which are read like `instruction` and `output`. */
export interface NamedPair {
  readonly prompt: string;
  readonly completion: string;
}

/** The text field (`data.field`), or a prompt and its completion. Cache keys contain this value as JSON. */
export type NamedFields = string | NamedPair;

export interface FieldKeys {
  readonly field?: string | undefined;
  readonly promptField?: string | undefined;
  readonly completionField?: string | undefined;
}

/** @param data a job's `data`, or anything else with the keys of {@link FieldKeys} */
export function namedFieldsOf(data: object): NamedFields | undefined {
  const { field, promptField: prompt, completionField: completion }: FieldKeys = data;
  return prompt === undefined || completion === undefined ? field : { prompt, completion };
}

/** The inverse of {@link namedFieldsOf}. */
export const fieldKeysOf = (named: NamedFields | undefined): FieldKeys =>
  typeof named === 'object' ? { promptField: named.prompt, completionField: named.completion } : { field: named };

export const namesIn = (named: NamedFields | undefined): readonly string[] =>
  typeof named === 'object' ? [named.prompt, named.completion] : named === undefined ? [] : [named];
