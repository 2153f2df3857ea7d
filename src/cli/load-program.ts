/**
 * Builds the command-line parser. Each file in `commands/` registers its own options and action. Only the file of the
 * command that is invoked is loaded, so `--help` and `--version` load none.
 */

import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { Command } from 'commander';
import { orUndefined } from '../util/attempt.ts';
import { withCommandPrefix } from '../util/command-prefix.ts';
import { HelioError } from '../util/errors.ts';
import { PACKAGE_FOLDER, VERSION } from '../util/package.ts';
import { JSON_OPTION, withJson } from './common/arguments.ts';
import { type Registrar, tell } from './common/context.ts';
import { warnOfIgnoredOptions } from './common/option-warnings.ts';
import { explainRunLookup } from './common/run-lookup.ts';
import { hintAtGuessedCommands, refuseHelpOfUnknownCommands } from './common/unknown-command.ts';
import { groupCommands } from './help-groups.ts';
import { groupOptions } from './help-options.ts';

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

type Register = (registrar: Registrar) => void;

/** Command names and the file that registers them. A new command also needs a line in `help-groups.ts`. */
const COMMAND_FILES: readonly (readonly [names: readonly string[], load: () => Promise<Register>])[] = [
  [['quickstart'], async () => (await import('./commands/quickstart.ts')).registerQuickstart],
  [['init'], async () => (await import('./commands/init.ts')).registerInit],
  [['train'], async () => (await import('./commands/train.ts')).registerTrain],
  [['serve'], async () => (await import('./commands/serve.ts')).registerServe],
  [['community'], async () => (await import('./commands/community.ts')).registerCommunity],
  [['run'], async () => (await import('./commands/run.ts')).registerRun],
  [['join'], async () => (await import('./commands/join.ts')).registerJoin],
  [['site'], async () => (await import('./commands/site.ts')).registerSite],
  [['deploy'], async () => (await import('./commands/deploy.ts')).registerDeploy],
  [['invite'], async () => (await import('./commands/invite.ts')).registerInvite],
  [['receipts'], async () => (await import('./commands/receipts.ts')).registerReceipts],
  [['provide'], async () => (await import('./commands/provide.ts')).registerProvide],
  [['relay'], async () => (await import('./commands/relay.ts')).registerRelay],
  [['worker'], async () => (await import('./commands/worker.ts')).registerWorker],
  [['pause', 'resume', 'drain'], async () => (await import('./commands/owner.ts')).registerOwner],
  [['status', 'admit'], async () => (await import('./commands/status.ts')).registerStatus],
  [['policy', 'rules'], async () => (await import('./commands/rules.ts')).registerRules],
  [['chat'], async () => (await import('./commands/chat.ts')).registerChat],
  [['sample'], async () => (await import('./commands/sample.ts')).registerSample],
  [['export'], async () => (await import('./commands/export.ts')).registerExport],
  [['simulate'], async () => (await import('./commands/simulate.ts')).registerSimulate],
  [['plan'], async () => (await import('./commands/plan.ts')).registerPlan],
  [['eval'], async () => (await import('./commands/eval.ts')).registerEval],
  [['predict'], async () => (await import('./commands/predict.ts')).registerPredict],
  [['runs'], async () => (await import('./commands/runs.ts')).registerRuns],
  [['login', 'logout'], async () => (await import('./commands/login.ts')).registerLogin],
  [['dashboard'], async () => (await import('./commands/dashboard.ts')).registerDashboard],
  [['token'], async () => (await import('./commands/token.ts')).registerToken],
  [['market', 'ledger'], async () => (await import('./commands/market.ts')).registerMarket],
  [['meters'], async () => (await import('./commands/meters.ts')).registerMeters],
  [['doctor'], async () => (await import('./commands/doctor.ts')).registerDoctor],
  [['cache'], async () => (await import('./commands/cache.ts')).registerCache],
  [['pytorch'], async () => (await import('./commands/pytorch.ts')).registerPytorch],
  [['path'], async () => (await import('./commands/path.ts')).registerPath],
  [['completion'], async () => (await import('./commands/completion.ts')).registerCompletion],
];

/** Loads the command that `args` invoke, or all commands without `args`. The others are listed by name only. */
export function loadCommands(args?: readonly string[]): Promise<readonly Register[]> {
  const invoked = args === undefined ? undefined : invokedCommand(args);
  const isAll = args === undefined || invoked === 'completion';
  return Promise.all(
    COMMAND_FILES.map(async ([names, load]): Promise<Register> => {
      if (isAll || names.some((name) => name === invoked)) return load();
      return ({ program }) => {
        for (const name of names) program.command(name, { hidden: name === 'run' || name === 'rules' });
      };
    }),
  );
}

function invokedCommand(args: readonly string[]): string | undefined {
  const options = { runs: { type: 'string' } } as const;
  const [first, second] = parseArgs({ args: [...args], options, strict: false }).positionals;
  return first === 'help' ? second : first;
}

/** A folder that does not exist yet is created by the first run. */
function runsFolderOf(program: Command): string {
  const { runs } = program.opts<{ runs: string }>();
  const isOption = program.getOptionValueSource('runs') === 'cli';
  // An unrelated file named `runs` must not stop a command that only looks for runs.
  const isNamed = isOption || process.env.HELIOTROPE_RUNS !== undefined;
  if (isNamed && orUndefined(() => statSync(runs).isFile()))
    throw new HelioError(
      'HELIO-1006',
      `${isOption ? '--runs' : 'HELIOTROPE_RUNS'} names ${runs}, which is a file.`,
      'Name the folder that stores runs.',
    );
  return path.resolve(runs);
}

/** @param finish receives the exit status of the command */
export function programWith(commands: readonly Register[], finish: (status: number) => void): Command {
  const program: Command = new Command('heliotrope')
    .description('Train AI where the energy is: islands of compute that train one model together.')
    .version(VERSION)
    .option(...JSON_OPTION)
    .option('--runs <folder>', 'folder that stores runs', process.env.HELIOTROPE_RUNS ?? 'runs')
    .showSuggestionAfterError()
    .configureHelp({
      showGlobalOptions: true,
      // Each command has its own `--json`, which would otherwise be listed twice.
      visibleGlobalOptions: (self) => (self === program ? [] : program.options.filter(({ long }) => long !== '--json')),
    })
    .configureOutput({ writeOut: (text) => process.stdout.write(withCommandPrefix(text)) })
    .hook('preAction', useIncludedExamples)
    .hook('preAction', explainRunLookup)
    .exitOverride();
  const isJson = (): void => void program.setOptionValue('json', true);
  const registrar: Registrar = {
    program,
    finish,
    isJson,
    context() {
      return {
        json: program.opts<{ json?: boolean }>().json === true,
        // Checked on use, so that a wrong folder does not stop the commands that store no runs.
        get runs() {
          return runsFolderOf(program);
        },
        environment: process.env,
      };
    },
    command: (name, description, examples) =>
      withJson(program.command(name).description(description), isJson).addHelpText('after', `\nExamples:\n${examples}`),
  };
  for (const register of commands) register(registrar);
  warnOfIgnoredOptions(program);
  refuseHelpOfUnknownCommands(program);
  hintAtGuessedCommands(program);
  groupOptions(program);
  groupCommands(program);
  return program;
}
