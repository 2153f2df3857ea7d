/** Makes the files that come with Heliotrope (examples, docs, the Python package) reachable from any folder. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Command } from 'commander';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { tell } from './context.ts';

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
