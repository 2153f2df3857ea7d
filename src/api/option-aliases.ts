/** Accepts the options of the public API under their standard and their deprecated names. */
import { OPTION_ALIASES } from '../util/aliases.ts';
import { HelioError } from '../util/errors.ts';
import type * as api from './types.ts';

interface Options {
  readonly serve: api.ServeOptions;
  readonly join: api.JoinOptions;
  readonly plan: api.PlanOptions;
}

export type OptionAlias = {
  readonly [Operation in keyof Options]: {
    readonly operation: Operation;
    readonly old: keyof Options[Operation];
    readonly standard: keyof Options[Operation];
    /** Converts a value from the standard option's unit to the old one's. Default: 1. */
    readonly factor?: number;
  };
}[keyof Options];

/** The annotation checks each name against the option types. */
const CHECKED_ALIASES: readonly OptionAlias[] = OPTION_ALIASES;

/**
 * Converts validated options to the old names and units, which the code that is shared with the CLI reads.
 *
 * @throws HelioError HELIO-1006 if an option is given under both names
 */
export function withOldNames<T extends object>(operation: keyof Options, options: T): T {
  const converted = { ...options } as Record<string, unknown>;
  for (const { old, standard, factor } of CHECKED_ALIASES.filter((alias) => alias.operation === operation)) {
    const value = converted[standard];
    delete converted[standard];
    if (value === undefined) continue;
    if (converted[old] !== undefined)
      throw new HelioError(
        'HELIO-1006',
        `options.${standard} and options.${old} are both given.`,
        `Remove ${old}, which is deprecated.`,
      );
    converted[old] = factor === undefined ? value : factor * Number(value);
  }
  return converted as T;
}
