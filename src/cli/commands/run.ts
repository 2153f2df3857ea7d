import path from 'node:path';
import type { Command } from 'commander';
import type { RunLine } from '../../api-schemas/runs.ts';
import { readSource } from '../../config/source-file.ts';
import { stepText } from '../../protocol/run-file/endless.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { withJson } from '../common/arguments.ts';
import {
  type CommandCallbacks,
  type CommandContext,
  print,
  printJson,
  type Registrar,
  tell,
} from '../common/context.ts';
import { askHost } from '../common/host-client.ts';
import { oldCommandName } from '../common/renamed.ts';

/** The subcommands of `runs` that manage the runs of a multi-run host. */

export interface RunOptions {
  /** The URL of a remote host; default: the host of the runs folder. */
  readonly host?: string;
}

/** Registers `run`, the earlier group of these subcommands. */
export function registerRun(registrar: Registrar): void {
  const run = registrar.program.command('run', { hidden: true }).description('the earlier name of `heliotrope runs`');
  addHostCommands(withJson(run, registrar.isJson), registrar, (name) => oldCommandName(`runs ${name}`));
}

export function addHostCommands(
  group: Command,
  { finish, context, isJson }: CommandCallbacks,
  nameOf = (name: string): string => name,
): void {
  const subcommand = (name: string, description: string): Command =>
    withJson(
      group
        .command(nameOf(name))
        .description(description)
        .option(
          '--host <url>',
          'remote host, with its token in HELIOTROPE_TOKEN; default: the host of the runs folder',
        ),
      isJson,
    );
  subcommand('submit', "submit a run to a multi-run host; its data must be in one of the host's --data-root folders")
    .argument('<run.yaml>')
    .option('--name <name>', 'name of the run if the run file sets none; default: the file name')
    .action(async (file: string, options: RunOptions) => finish(await submit(file, options, context())));
  subcommand('status', "list a host's runs with their state and progress, newest first").action(
    async (options: RunOptions) => finish(await list(options, context())),
  );
  for (const [kind, description] of [
    ['stop', 'end a run with a checkpoint and a report'],
    ['pause', 'pause a run; its islands wait until it is resumed'],
    ['resume', 'resume a paused, stopped or failed run'],
    ['remove', 'delete a run that is not active'],
  ] as const)
    subcommand(kind, description)
      .argument('<run>')
      .action(async (name: string, options: RunOptions) => finish(await change(kind, name, options, context())));
}

export async function submit(
  file: string,
  { host, name }: RunOptions & { readonly name?: string },
  context: CommandContext,
): Promise<number> {
  const text = readSource(file, { code: 'HELIO-1001', what: 'run file', where: 'Check its path.' });
  const called =
    name ??
    path
      .basename(file)
      .replace(/\.ya?ml$/, '')
      .replace(/[^A-Za-z0-9._-]/g, '-');
  // A remote host resolves paths against its own --data-root folders.
  const from = host === undefined ? { from: path.dirname(path.resolve(file)) } : {};
  tell('submitting the run; the host is reading the data and preparing the model');
  const sent = { file: text, name: called, ...from };
  const done = await askHost<{
    readonly run: string;
    readonly invitation: string;
    readonly warnings?: readonly string[];
  }>(host, context, 'POST', '/v1/runs', sent);
  if (name !== undefined && done.run !== name)
    tell('--name has no effect because the run file sets `name`. Remove one of them.');
  for (const warning of done.warnings ?? []) tell(sanitized(warning, 2_000));
  if (context.json) printJson(done);
  else {
    print(`${done.run} is waiting for islands. To join:`);
    print(`heliotrope join '${done.invitation}'`);
  }
  return 0;
}

export async function list({ host }: RunOptions, context: CommandContext): Promise<number> {
  const runs = await askHost<readonly RunLine[]>(host, context, 'GET', '/v1/runs');
  if (context.json) printJson(runs);
  else if (runs.length === 0) print('This host has no run yet. Submit one: heliotrope runs submit RUN.yaml');
  for (const { run, state, runStep, steps, islands, validationLoss, standing, simulation } of context.json
    ? []
    : runs) {
    const loss = validationLoss === null ? '–' : validationLoss.toFixed(4);
    const at = stepText(runStep, steps);
    print(
      `${run.padEnd(24)} ${state.padEnd(12)} ${at.padEnd(24)} loss ${loss.padEnd(8)} ${islands.training} training${simulation ? `  ${sanitized(simulation.label, 40)}` : ''}`,
    );
    if (standing.next !== null) print(`${' '.repeat(24)} ${sanitized(standing.next.what, 200)}`);
  }
  return 0;
}

const DONE = {
  stop: 'is stopping, with a checkpoint and a report.',
  pause: 'is paused; its islands wait for it.',
  resume: 'is resumed.',
  remove: 'is deleted.',
} as const;
export type RunChange = keyof typeof DONE;

export async function change(
  kind: RunChange,
  run: string,
  { host }: RunOptions,
  context: CommandContext,
): Promise<number> {
  if (!/^[A-Za-z0-9][A-Za-z0-9._-]{0,95}$/.test(run))
    throw new HelioError(
      'HELIO-1006',
      `${run} is not a valid run name.`,
      'List the runs with `heliotrope runs status`.',
    );
  await askHost(host, context, 'POST', `/v1/runs/${run}/commands`, { kind }, run);
  if (context.json) printJson({ run, done: kind });
  else print(`${run} ${DONE[kind]}`);
  return 0;
}
