/** Says which folder a run's name selects, where the user may have meant another. `findRun` makes the choice. */
import { existsSync, realpathSync } from 'node:fs';
import path from 'node:path';
import type { Command } from 'commander';
import { holdsRunOrModel } from '../../coordinator/run-folder/folder-contents.ts';
import { hubModelOf } from '../../data/hub/names.ts';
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

/** A model's folder, or a name on the Hub. A mistyped path of a run file has the form of such a name too. */
const namesModel = (named: string): boolean =>
  existsSync(named)
    ? ['config.json', 'adapter_config.json'].some((file) => existsSync(path.join(named, file)))
    : !/\.[a-z]+$|^examples\//i.test(named) && !existsSync(path.dirname(named)) && hubModelOf(named) !== undefined;

/** @throws HelioError HELIO-1006 if the argument that should be a run file names a run or a model */
export function refuseRunAsFile(named: string, runs: string, command: 'train' | 'serve'): void {
  // A project's folder has a run.yaml too.
  const isRun = existsSync(existsSync(named) ? path.join(named, 'run.id') : path.join(runs, named, 'run.yaml'));
  if (!isRun && !namesModel(named)) return;
  const word = shellWord(named);
  const serve =
    command === 'serve' ? `To serve the model to OpenAI clients: \`heliotrope chat ${word} --serve\`. ` : '';
  const train = isRun
    ? `To continue its training: \`heliotrope ${command} --resume ${word}\`.`
    : `To fine-tune it: \`heliotrope ${command} --model ${word} --data FILE\`.`;
  const what =
    isRun || existsSync(named)
      ? `${named} is a ${isRun ? 'run' : 'model'}, not a run file.`
      : `The run file ${named} does not exist. Check its path, unless it is a model on the Hugging Face Hub.`;
  throw new HelioError('HELIO-1006', what, serve + train);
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
