/** Says which folder a run's name selects, where the user may have meant another. `findRun` makes the choice. */
import { existsSync, realpathSync } from 'node:fs';
import path from 'node:path';
import type { Command } from 'commander';
import { holdsRunOrModel } from '../../run-folder/folder-contents.ts';
import { HelioError } from '../../util/errors.ts';
import { shellWord } from '../../util/platform/shell.ts';
import { tell } from './context.ts';

/** @param isRunsNamed whether the user chose the runs folder */
function ambiguousRunNotice(runs: string, name: string, isRunsNamed: boolean): string | undefined {
  const [stored, local] = [path.resolve(runs, name), path.resolve(name)];
  if (path.basename(local) !== name || !holdsRunOrModel(local)) return undefined;
  if (!holdsRunOrModel(stored))
    return isRunsNamed ? `There is no run ${name} in ${path.resolve(runs)}. Using the folder ${local}.` : undefined;
  return realpathSync(stored) === realpathSync(local)
    ? undefined
    : `Using the run ${stored}. For the folder of that name here, pass its full path: ${local}`;
}

/** @throws HelioError HELIO-1006 if the argument that should be a run file names a run */
export function refuseRunAsFile(named: string, runs: string, command: 'train' | 'serve'): void {
  // A project's folder has a run.yaml too.
  if (!existsSync(existsSync(named) ? path.join(named, 'run.id') : path.join(runs, named, 'run.yaml'))) return;
  const run = shellWord(named);
  const serve = command === 'serve' ? `To serve its model to OpenAI clients: \`heliotrope chat ${run} --serve\`. ` : '';
  throw new HelioError(
    'HELIO-1006',
    `${named} is a run, not a run file.`,
    `${serve}To continue its training: \`heliotrope ${command} --resume ${run}\`.`,
  );
}

/** A `preAction` hook of the program. */
export function explainRunLookup(program: Command, command: Command): void {
  // Other commands with --host ask a host for the run.
  if (command.name() !== 'chat' && command.options.some(({ long }) => long === '--host')) return;
  const name: unknown = command.registeredArguments[0]?.name() === 'run' ? command.args[0] : command.opts().resume;
  if (typeof name !== 'string') return;
  const isRunsNamed = program.getOptionValueSource('runs') === 'cli' || process.env.HELIOTROPE_RUNS !== undefined;
  const notice = ambiguousRunNotice(program.opts<{ runs: string }>().runs, name, isRunsNamed);
  if (notice !== undefined) tell(notice);
}
