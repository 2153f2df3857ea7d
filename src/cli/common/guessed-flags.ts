/** The flags that users of transformers and TRL try first. Some are accepted, and the others get our spelling. */
import { Option } from 'commander';
import { CUSTOMARY_SETTINGS, FOREIGN_SETTINGS } from '../../config/training-arguments.ts';
import { foldKey } from '../../formats/unknown-key.ts';

/** The run-file keys that have a flag of their own, and the other spellings of that flag. */
const FLAGS: Readonly<Record<string, readonly [flag: string, ...synonyms: string[]]>> = {
  'model.base': ['--model', '--model-name-or-path'],
  'inner.learningRate': ['--lr', '--learning-rate'],
  'stop.epochs': ['--epochs', '--num-train-epochs', '--num-epochs'],
  'stop.steps': ['--steps', '--max-steps'],
  batchSize: ['--batch-size', '--per-device-train-batch-size'],
  'data.paths': ['--data'],
  name: ['--name'],
};

/** A hidden option that sets the value of another. */
class Synonym extends Option {
  readonly #key: string;

  constructor(flag: string, meant: string) {
    super(`${flag} <value>`);
    this.#key = new Option(meant).attributeName();
    this.hideHelp();
  }

  override attributeName(): string {
    return this.#key;
  }
}

/** Each synonym with hyphens and with underscores, as `HfArgumentParser` takes them. */
export const synonymOptions = (): readonly Option[] =>
  Object.values(FLAGS).flatMap(([meant, ...synonyms]) => {
    const spellings = [meant, ...synonyms].flatMap((flag) => [flag, `--${flag.slice(2).replaceAll('-', '_')}`]);
    return [...new Set(spellings)].slice(1).map((flag) => new Synonym(flag, meant));
  });

/** What to write in place of an unknown flag, if it is another library's setting. */
export function guessedFlagAdvice(word: string): string | undefined {
  const flag = word.replace(/=.*/s, '');
  const settings = [...Object.values(FOREIGN_SETTINGS).flat(), ...CUSTOMARY_SETTINGS].filter(
    ({ name }) => foldKey(name) === foldKey(flag.replace(/^-+/, '').replaceAll('-', '_')),
  );
  if (settings.length === 0) return undefined;
  const keys = [...new Set(settings.flatMap(({ key }) => key ?? []))];
  const ours = keys.map((key) => FLAGS[key]?.[0] ?? `--set ${key}=VALUE`);
  const advice = ours.length === 0 ? `${flag} has no equivalent.` : `For ${flag}, use ${ours.join(' or ')}.`;
  return [advice, settings[0]!.note ?? []].flat().join(' ');
}
