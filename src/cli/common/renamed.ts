/** Makes Commander accept the earlier names in `aliases.ts`. */
import { type Command, Option } from 'commander';
import { COMMAND_ALIASES, FLAG_ALIASES } from '../../util/aliases.ts';
import { HelioError } from '../../util/errors.ts';

/**
 * An option that also accepts its earlier flag. The parsed value is stored under `key`, which is the earlier flag in
 * camel case, because the option types of the commands are public.
 */
export class RenamedOption extends Option {
  readonly oldFlag: string;
  readonly #key: string;

  constructor(key: string, flags: string, description: string) {
    super(flags, description);
    const alias = FLAG_ALIASES.find(
      ({ old, standard }) => standard === this.long && new Option(old).attributeName() === key,
    );
    if (alias === undefined) throw new Error(`FLAG_ALIASES has no earlier name of ${this.long} with the key ${key}.`);
    this.#key = key;
    this.oldFlag = alias.old;
    // Commander allows a second long flag as `short`. Help shows `flags`, which lacks it.
    this.short = alias.old;
  }

  override attributeName(): string {
    return this.#key;
  }
}

/** The error for an option that is given under both of its names. */
export const givenTwice = (standard: string, old: string, place = ''): HelioError =>
  new HelioError(
    'HELIO-1006',
    `${place}${standard} and ${old} are both given.`,
    `Remove ${old}, which is the earlier name of ${standard}.`,
  );

/** A `preAction` hook. Commander does not record which name of an option was used, so the arguments are read again. */
export function refuseBothNames(_: Command, command: Command): void {
  const words = (command.parent?.args ?? []).values();
  const used = new Set<string>();
  for (const word of words) {
    if (word === '--') break;
    const [flag] = word.split('=', 1) as [string];
    used.add(flag);
    if (command.options.some(({ long, short, required }) => required && (long === word || short === word)))
      words.next();
  }
  for (const option of command.options)
    if (option instanceof RenamedOption && used.has(option.long!) && used.has(option.oldFlag))
      throw givenTwice(option.long!, option.oldFlag);
}

/** The last word of the earlier name of a command: `make` for `token create`. */
export function oldCommandName(standard: string): string {
  const alias = COMMAND_ALIASES.find((each) => each.standard === standard);
  if (alias === undefined) throw new Error(`COMMAND_ALIASES has no earlier name of ${standard}.`);
  return alias.old.split(' ').at(-1)!;
}

/** Whether a top-level command is only an earlier name. */
export const isOldCommand = (name: string): boolean =>
  COMMAND_ALIASES.some(({ old }) => old.split(' ')[0] === name) &&
  !COMMAND_ALIASES.some(({ standard }) => standard.split(' ')[0] === name);
