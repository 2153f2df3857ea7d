import path from 'node:path';
import { type Command, Option } from 'commander';
import { stringify } from 'yaml';
import { type Login, notLoggedIn } from '../../api/client/login.ts';
import { DOWNLOAD_FORMATS } from '../../api/schemas/inference.ts';
import { progressIn, progressText } from '../../api/schemas/progress.ts';
import type { RunLine } from '../../api/schemas/runs.ts';
import { defaultNameOf } from '../../coordinator/config/run-file.ts';
import { readSource } from '../../coordinator/config/source-file.ts';
import { HelioError } from '../../util/errors.ts';
import { lossFigure } from '../../util/format.ts';
import { shellWord } from '../../util/platform/shell.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { credits, duration, whole, withJson } from '../common/arguments.ts';
import {
  type CommandCallbacks,
  type CommandContext,
  print,
  printJson,
  type Registrar,
  tell,
} from '../common/context.ts';
import { askHost } from '../common/host-client.ts';
import { lazyModule } from '../common/lazy-module.ts';
import { applyRunFlags, type RunFlags, splitArguments, withRunFlags } from '../common/run-flags.ts';
import type { JobCommands, JobOptions } from '../tenant/jobs.ts';
import { type Target, targetOf } from '../tenant/target.ts';

/** The subcommands of `runs` that manage the runs of a multi-run host, or a tenant's jobs on a community server. */

export interface RunOptions {
  /** The URL of a remote host; default: the server of `login`, or else the host of the runs folder. */
  readonly host?: string;
}

type Options = RunOptions & JobOptions & RunFlags & { readonly local?: boolean; readonly upload?: boolean };

const { downloadRun, uploadRun } = lazyModule(() => import('../tenant/jobs.ts'));

const DEADLINE = [
  '--deadline <duration>',
  'train in the cleanest hours, and stop this long from now, such as 3d; default: start at once, and expire after 14d',
  duration,
] as const;
const YES = ['--yes', 'upload the data and accept the quote without asking'] as const;

/** `heliotrope run MODEL` chats (`guessed-commands.ts`). Any other word gets a hint. */
export function registerRun({ program }: Registrar): void {
  program
    .command('run', { hidden: true })
    .argument('[words...]')
    .allowUnknownOption()
    .action(([word = '']: readonly string[]) => {
      const remedy = /\.ya?ml$/.test(word)
        ? `To train: heliotrope train ${shellWord(word)}`
        : /^(submit|list|stop|pause|resume|remove)$/.test(word)
          ? `Use \`heliotrope runs ${word === 'list' ? 'status' : word}\`.`
          : 'To chat, name a run or a Hugging Face model: heliotrope chat HuggingFaceTB/SmolLM2-135M-Instruct. To manage runs: heliotrope runs --help';
      throw new HelioError('HELIO-1006', `There is no command \`heliotrope ${`run ${word}`.trim()}\`.`, remedy);
    });
}

const addSubcommand = (group: Command, name: string, description: string, { isJson }: CommandCallbacks): Command =>
  withJson(
    group
      .command(name)
      .description(description)
      .option(
        '--host <url>',
        'remote host, with its token in HELIOTROPE_TOKEN; default: the server of `login`, or else the host of the runs folder',
      ),
    isJson,
  );

const jobCommands = async (login: Login, context: CommandContext): Promise<JobCommands> =>
  new (await import('../tenant/jobs.ts')).JobCommands(login, context);

/** The subcommands that work on every host. For a tenant, they act on jobs. */
export function addHostCommands(group: Command, callbacks: CommandCallbacks): void {
  const { finish, context } = callbacks;
  const subcommand = (name: string, description: string): Command =>
    addSubcommand(group, name, description, callbacks).addOption(
      new Option('--local', 'use the host of the runs folder although you are logged in').conflicts('host'),
    );
  const dispatch = async (
    options: Options,
    onJobs: (jobs: JobCommands) => Promise<number>,
    onRuns: (target: Target) => Promise<number>,
  ): Promise<void> => {
    const target = targetOf(options, context());
    finish(await (target.kind === 'tenant' ? onJobs(await jobCommands(target.login, context())) : onRuns(target)));
  };
  withRunFlags(
    subcommand(
      'submit',
      'submit a run; a community server gets its local data, and other hosts read their --data-root',
    ),
  )
    .option('--name <name>', "a job's name, or a run's if its run file sets none; default: the file name")
    .option(
      '--budget <credits>',
      "a job's maximum cost (default: the quote's), or the credits that a run holds in escrow",
      credits,
    )
    .option(...DEADLINE)
    .option('--share-name', "show the job's name to the owners of the machines that train it")
    .option('--follow', 'print the log until the job ends')
    .option('--upload', "with an operator's --host: upload the local data, as a tenant's command always does")
    .option(...YES)
    .action((first: string | undefined, others: readonly string[], given: Options) => {
      const { file, document } = applyRunFlags(...splitArguments(first, others, given), 'runs submit');
      const options = { ...given, document };
      return dispatch(
        options,
        (jobs) => jobs.submit(file, options),
        (target) => submitRun(file, options, target, context()),
      );
    });
  subcommand('status', "list a host's runs or your jobs with their state and progress, or show one")
    .argument('[run]')
    .action((run: string | undefined, options: Options) =>
      dispatch(
        options,
        (jobs) => jobs.status(run),
        () => list(options, context(), run),
      ),
    );
  for (const [kind, description, onJobs] of [
    ['stop', 'end a run with a checkpoint and a report', (jobs, run) => jobs.cancel(run)],
    ['pause', 'pause a run; its islands wait until it is resumed', refusePause],
    ['resume', 'resume a paused, stopped or failed run', (jobs, run) => jobs.extend(run, {})],
    ['remove', 'delete a run that is not active', (jobs, run) => jobs.remove(run)],
  ] as const satisfies readonly [RunChange, string, (jobs: JobCommands, run: string) => Promise<number>][])
    subcommand(kind, description)
      .argument('<run>')
      .action((run: string, options: Options) =>
        dispatch(
          options,
          (jobs) => onJobs(jobs, run),
          () => change(kind, run, options, context()),
        ),
      );
}

function refusePause(): never {
  throw new HelioError(
    'HELIO-1006',
    'A job on a community server cannot be paused.',
    'Cancel it with `heliotrope runs cancel JOB`. `heliotrope runs resume JOB` continues from its checkpoint.',
  );
}

/** The subcommands for tenants. `download` also works with the token of any other role. */
export function addJobCommands(group: Command, callbacks: CommandCallbacks): void {
  const { finish, context } = callbacks;
  const subcommand = (name: string, description: string): Command => addSubcommand(group, name, description, callbacks);
  const withJobs = async (options: Options, act: (jobs: JobCommands) => Promise<number>): Promise<void> => {
    const target = targetOf(options, context());
    if (target.kind !== 'tenant') throw notLoggedIn();
    finish(await act(await jobCommands(target.login, context())));
  };
  withRunFlags(subcommand('quote', "upload a run's local data, and estimate its cost, finish time and emissions"))
    .option(...DEADLINE)
    .option('--yes', 'upload the data without asking')
    .action((first: string | undefined, others: readonly string[], options: Options) => {
      const { file, document } = applyRunFlags(...splitArguments(first, others, options), 'runs quote');
      return withJobs(options, (jobs) => jobs.quote(file, { ...options, document }));
    });
  subcommand('logs <job>', "print a job's log; with --json, one event per line")
    .option('--details', 'also print the entries about bids, leases and connections, as --json always does')
    .option('--follow', 'continue until the job ends; the exit status is 0 only if it has succeeded')
    .action((job: string, options: Options) => withJobs(options, (jobs) => jobs.logs(job, options)));
  subcommand('machines <job>', "list the machines that were given a job's data").action(
    (job: string, options: Options) => withJobs(options, (jobs) => jobs.machines(job)),
  );
  subcommand('cancel <job>', 'end a job, and keep the model that it has trained so far').action(
    (job: string, options: Options) => withJobs(options, (jobs) => jobs.cancel(job)),
  );
  subcommand('extend <job>', 'train longer; an ended job continues from its checkpoint')
    .option('--steps <count>', 'steps to add to an ended job', whole(1, 1e9))
    .option('--budget <credits>', 'credits to add to the budget', credits)
    .option('--deadline <duration>', 'new deadline from now, such as 3d', duration)
    .action((job: string, options: Options) => withJobs(options, (jobs) => jobs.extend(job, options)));
  subcommand('download <job>', "download a job's model, or a run's from a --host; an interrupted download resumes")
    .addOption(
      new Option('--format <name>', 'hf is the whole model, and peft its adapter')
        .choices(DOWNLOAD_FORMATS)
        .default('hf'),
    )
    .option('--out <path>', 'file or folder to create; default: named after the job')
    .action(async (job: string, options: Options) => {
      const target = targetOf(options, context());
      if (target.kind === 'local') throw notLoggedIn();
      if (target.kind === 'remote') return finish(await downloadRun(target.login, job, options, context()));
      finish(await (await jobCommands(target.login, context())).download(job, options));
    });
  subcommand('files', 'list your uploads')
    .option('--remove <name>', 'delete this upload first')
    .action((options: Options) => withJobs(options, (jobs) => jobs.files(options)));
}

async function submitRun(file: string, options: Options, target: Target, context: CommandContext): Promise<number> {
  const unused = (['deadline', 'follow', 'shareName'] as const).find((name) => options[name] !== undefined);
  if (unused !== undefined)
    throw new HelioError(
      'HELIO-1006',
      `--${unused === 'shareName' ? 'share-name' : unused} needs a community server.`,
      'Remove it, or `heliotrope login LINK`.',
    );
  const { document } = options;
  if (options.upload !== true) return submit(file, options, context, document && stringify(document));
  if (target.kind === 'local')
    throw new HelioError('HELIO-1006', '--upload is given without --host.', 'Add --host URL, or remove --upload.');
  return submit(file, options, context, (await uploadRun(target.login, file, document)).text);
}

/** @param text the run file's text, if flags or an upload have changed it */
export async function submit(
  file: string,
  { host, name, budget }: RunOptions & Pick<JobOptions, 'name' | 'budget'>,
  context: CommandContext,
  text = readSource(file, { code: 'HELIO-1001', what: 'run file', where: 'Check its path.' }),
): Promise<number> {
  const called = name ?? defaultNameOf(file);
  // A remote host resolves paths against its own --data-root folders.
  const from = host === undefined ? { from: path.dirname(path.resolve(file)) } : {};
  tell('submitting the run; the host is reading the data and preparing the model');
  const sent = { file: text, name: called, ...from, ...(budget !== undefined && { on: { kind: 'market', budget } }) };
  const done = await askHost<{
    readonly run: string;
    readonly invitation: string;
    readonly warnings?: readonly string[];
  }>(host, context, 'POST', '/v1/runs', sent);
  if (name !== undefined && done.run !== name)
    tell('--name has no effect because the run file sets `name`. Remove one of them.');
  for (const warning of done.warnings ?? []) tell(sanitized(warning, 2_000));
  if (context.json) printJson(done);
  else if (budget !== undefined) print(`${done.run} rents islands for at most ${budget} credits.`);
  else {
    print(`${done.run} is waiting for islands. To join:`);
    print(`heliotrope join '${done.invitation}'`);
  }
  return 0;
}

export async function list({ host }: RunOptions, context: CommandContext, only?: string): Promise<number> {
  const runs =
    only === undefined
      ? await askHost<readonly RunLine[]>(host, context, 'GET', '/v1/runs')
      : [await askHost<RunLine>(host, context, 'GET', `/v1/runs/${encodeURIComponent(only)}`, undefined, only)];
  if (context.json) printJson(only === undefined ? runs : runs[0]);
  else if (runs.length === 0) print('This host has no run yet. Submit one: heliotrope runs submit RUN.yaml');
  for (const line of context.json ? [] : runs) {
    const { run, title, state, islands, validationLoss, standing, simulation } = line;
    const loss = validationLoss === null ? '–' : lossFigure(validationLoss, 4);
    const at = progressText(progressIn(line));
    print(
      `${run.padEnd(24)} ${state.padEnd(12)} ${at.padEnd(24)} loss ${loss.padEnd(8)} ${islands.training} training${simulation ? `  ${sanitized(simulation.label, 40)}` : ''}`,
    );
    if (title !== undefined) print(`${' '.repeat(24)} ${sanitized(title, 200)}`);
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
