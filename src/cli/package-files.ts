/** Makes the files that come with Heliotrope (examples, docs, the Python package) reachable from any folder. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Command } from 'commander';
import { HelioError } from '../util/errors.ts';
import { PACKAGE_FOLDER } from '../util/package.ts';
import { type CommandContext, printJson, tell } from './context.ts';

/** Options whose value is a file that is read. */
const INPUT_OPTIONS = ['homes', 'islands'];

/** The path of an included example, where `named` is like `examples/minimal.yaml` and the current folder lacks it. */
function includedExample(named: unknown): string | undefined {
  if (typeof named !== 'string' || existsSync(named)) return undefined;
  const [folder] = path.normalize(named).split(path.sep);
  const included = path.join(PACKAGE_FOLDER, named);
  if (folder !== 'examples' || !named.endsWith('.yaml') || !existsSync(included)) return undefined;
  tell(`Using the included example ${included}`);
  return included;
}

/** A `preAction` hook: replaces arguments that name an included example by its path. */
export function useIncludedExamples(_: Command, command: Command): void {
  if (command.name() === 'path') return;
  command.processedArgs = command.processedArgs.map((value) => includedExample(value) ?? value);
  for (const name of INPUT_OPTIONS) {
    const included = includedExample(command.getOptionValue(name));
    if (included !== undefined) command.setOptionValueWithSource(name, included, 'cli');
  }
}

/**
 * `heliotrope path`: prints where the package, or one of its files, is.
 *
 * @throws HelioError HELIO-1006 when it has no such file
 */
export function printPackagePath(name: string | undefined, context: CommandContext): number {
  const file = path.join(PACKAGE_FOLDER, name ?? '');
  if (!existsSync(file))
    throw new HelioError(
      'HELIO-1006',
      `${PACKAGE_FOLDER} has no ${name}.`,
      'Name examples, docs, python, schema or deploy, or a file in one of them.',
    );
  if (context.json) printJson({ path: file });
  // Not `print`, which rewrites "heliotrope run" and the like within the path.
  else process.stdout.write(`${file}\n`);
  return 0;
}

/** One argument of a command that the user can paste into a shell. */
export function shellWord(word: string): string {
  if (/^[\w./-]+$/.test(word)) return word;
  return process.platform === 'win32' ? `"${word}"` : `'${word.replaceAll("'", "'\\''")}'`;
}

/** Installs the Python package from this copy. It is not on PyPI, where its name may be another project's. */
export const PIP_INSTALL = `pip install ${shellWord(`${path.join(PACKAGE_FOLDER, 'python')}[torch]`)}`;
