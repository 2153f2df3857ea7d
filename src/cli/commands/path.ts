import { existsSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { type CommandContext, printJson, type Registrar } from '../common/context.ts';

export function registerPath({ command, finish, context }: Registrar): void {
  command(
    'path [name]',
    'print the location of the included examples, docs or Python package',
    '  heliotrope path examples\n  pip install "$(heliotrope path python)[torch]"',
  ).action((name: string | undefined) => finish(printPackagePath(name, context())));
}

/** `heliotrope path`: prints the path of the package or one of its files. Throws HELIO-1006 for a missing file. */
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
