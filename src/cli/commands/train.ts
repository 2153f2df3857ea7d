import { existsSync } from 'node:fs';
import path from 'node:path';
import { Option } from 'commander';
import { checkLocalRunMemory } from '../../config/checks/memory-checks.ts';
import { readRunFile } from '../../config/run-file.ts';
import { requireProvider } from '../../ml/engine/node-runtime.ts';
import type { Provider } from '../../ml/engine/session.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import { isQuestion } from '../../protocol/run-file/job.ts';
import { reportLines } from '../../report/summary-text.ts';
import { findRun } from '../../run/folder/run-folder.ts';
import { findPython } from '../../run/local/find-python.ts';
import { type LocalRun, runLocally } from '../../run/local/local-run.ts';
import { HelioError } from '../../util/errors.ts';
import { count, duration, integer } from '../../util/format.ts';
import { deviceOption, ISLANDS_OPTION, STAND, whole, withAddress, withConditions } from '../common/arguments.ts';
import {
  type CommandContext,
  colorful,
  print,
  printJson,
  type Registrar,
  stopSignal,
  tell,
} from '../common/context.ts';
import { exitStatusOf, leftPaused } from '../common/exit-status.ts';
import { late } from '../common/late.ts';
import { NOTHING_YET, ProgressDisplay } from '../live/progress-display.ts';
import { withStages } from '../live/stages.ts';
import type { OnMarket } from '../market/train.ts';

// Most runs need none of these.
const { trainOnMarket } = late(() => import('../market/train.ts'));
const { livingHomes } = late(() => import('../live/living-homes.ts'));
const { planLines, planRun } = late(() => import('../../run/estimate/dry-run.ts'));

export interface TrainOptions extends Omit<OnMarket, 'islands' | 'resume'> {
  /** Whose islands train it; this machine's when left out. */
  readonly on?: 'market';
  readonly islands?: number;
  readonly resume?: string;
  readonly dryRun?: boolean;
  /** Where the islands compute; the CPU when left out. */
  readonly device?: Provider;
  /** A file of simulated homes, and how much faster their clock is. */
  readonly homes?: string;
  readonly speed?: string;
  /** How many of the islands train with PyTorch. */
  readonly torch?: number;
}

export function registerTrain({ command, finish, context }: Registrar): void {
  const training = command(
    'train [run.yaml]',
    'train with a coordinator and islands on this machine, or on rented islands',
    '  heliotrope train examples/minimal.yaml\n  heliotrope train run.yaml --islands 2 --dry-run\n  heliotrope train --resume my-run\n  heliotrope train run.yaml --on market --budget 20 --max-carbon 50\n\nA run file needs only this:\n  data: ./texts/*.txt',
  )
    .option(...ISLANDS_OPTION)
    .option('--resume <run>', 'resume an interrupted run from its last checkpoint')
    .addOption(deviceOption())
    .option('--homes <file>', 'run each island in a simulated home from this file, under its energy policy')
    .option('--speed <times>', 'with --homes: speed-up of the simulated clock; default: 1440x, a day per minute')
    .option(
      '--torch <n>',
      'number of islands that train with PyTorch (to install it, see docs/install.md)',
      whole(1, 1_000),
    )
    .option('--dry-run', 'estimate memory, network traffic, time and energy instead of training')
    .action(async (file: string | undefined, options: TrainOptions) => finish(await train(file, options, context())))
    .optionsGroup('On rented islands:')
    .addOption(new Option('--on <where>', 'host the run on this machine and rent its islands').choices(['market']))
    .option('--budget <credits>', 'maximum cost of the run')
    .option(...STAND)
    .option('--market <url>', 'address of the market; default: HELIOTROPE_MARKET');
  withAddress(withConditions(training), 7_420);
}

/** Trains a run file on this machine, or goes on with an interrupted run. @returns the exit status */
export async function train(file: string | undefined, options: TrainOptions, context: CommandContext): Promise<number> {
  if ((file === undefined) === (options.resume === undefined)) {
    throw new HelioError(
      'HELIO-1006',
      'train takes either a run file or --resume RUN.',
      'For example: `heliotrope train examples/minimal.yaml`.',
    );
  }
  requireOwnIslands(file ?? path.join(findRun(context.runs, options.resume!), 'run.yaml'));
  if (options.on === 'market') return trainOnMarket(file, options, context);
  if (options.budget !== undefined)
    throw new HelioError(
      'HELIO-1006',
      '--budget is given without --on market.',
      'Islands of this machine cost nothing.',
    );
  if (options.speed !== undefined && options.homes === undefined)
    throw new HelioError('HELIO-1006', '--speed is given without --homes.', 'It is the speed of the clock of homes.');
  if (options.torch !== undefined && options.homes !== undefined)
    throw new HelioError('HELIO-1006', '--torch is given with --homes.', 'Simulated homes have islands in Node.');
  requireRoom(file ?? path.join(findRun(context.runs, options.resume!), 'run.yaml'), options);
  if (options.dryRun === true && file !== undefined) return dryRun(file, options, context);
  const { summary, folder } = await trainLocally(file, options, context, stopSignal());
  if (summary === undefined) return leftPaused(folder);
  if (context.json) printJson({ ...summary, folder });
  else {
    for (const line of reportLines(summary, path.relative('', folder) || '.', colorful(context.environment)))
      print(line);
  }
  if (summary.status === 'interrupted') {
    tell(`Stopped with a checkpoint. To resume: heliotrope train --resume ${path.basename(folder)}`);
  }
  return exitStatusOf(summary);
}

/** @throws HelioError HELIO-1006 for a model that the islands of this machine do not know */
function requireOwnIslands(file: string): void {
  if (!existsSync(file)) return;
  const { job } = readRunFile(file);
  if (isQuestion(job))
    throw new HelioError(
      'HELIO-1006',
      `${file} asks a question about tables of several sites, and \`train\` starts islands that have none of their own.`,
      `Ask it with \`heliotrope serve ${path.basename(file)}\`, and let each site join with --data.`,
    );
  if (!isExternal(job)) return;
  throw new HelioError(
    'HELIO-1006',
    `${file} trains a model that only PyTorch knows, and \`train\` starts islands that do not know it.`,
    `Host the run, and join it from your PyTorch loops: \`heliotrope serve ${path.basename(file)}\`; docs/pytorch.md.`,
  );
}

/** @throws HelioError HELIO-2003 if the run cannot fit in this machine's memory */
function requireRoom(file: string, { islands, dryRun, homes, torch = 0 }: TrainOptions): void {
  if (!existsSync(file)) return;
  const { job, folder } = readRunFile(file, islands);
  // A dry run has one island, homes may take turns, and PyTorch may train on a GPU.
  checkLocalRunMemory(job, folder, dryRun === true || homes !== undefined ? 1 : job.islands - torch);
}

/** Runs `serve` and its islands, with progress on stderr. */
export async function trainLocally(
  file: string | undefined,
  options: TrainOptions,
  context: CommandContext,
  signal: AbortSignal,
): Promise<LocalRun> {
  requireProvider(options.device ?? 'cpu');
  const source = file === undefined ? ['--resume', findRun(context.runs, options.resume!)] : [file];
  if (file !== undefined && !existsSync(file)) {
    throw new HelioError(
      'HELIO-1001',
      `The run file ${file} does not exist.`,
      'Check its name; examples/ holds some to start from.',
    );
  }
  const torch =
    options.torch === undefined ? undefined : { islands: options.torch, python: findPython(context.environment) };
  const living = options.homes === undefined ? undefined : await livingHomes(options, context);
  const expected = living?.islands ?? options.islands;
  const islands = expected === undefined ? [] : ['--islands', String(expected)];
  let display = new ProgressDisplay(process.stderr, NOTHING_YET, context.environment);
  const stopping = (): void => display.say('stopping with a checkpoint; press Ctrl-C again to stop without one');
  signal.addEventListener('abort', stopping);
  try {
    const done = await runLocally({
      device: options.device ?? 'cpu',
      ...(living === undefined ? {} : { homes: living.homes, threads: living.threads }),
      ...(torch === undefined ? {} : { torch }),
      serveArguments: [...source, ...islands, '--runs', context.runs],
      signal,
      onServing: (line) => {
        living?.begins(line.folder);
        display = new ProgressDisplay(process.stderr, line, context.environment, living?.view);
        if (line.keptAs !== null) display.say(`the earlier run is kept in ${path.relative('', line.keptAs)}`);
        display.say(
          `${count(line.islands, 'island')}, ${integer(line.parameters)} parameters, folder ${path.relative('', line.folder) || '.'}`,
        );
        if (line.dashboard !== null) display.say(`to watch it in a browser: ${line.dashboard}`);
        for (const notice of line.notices) display.say(notice);
        if (living !== undefined) display.say(living.notice);
      },
      onRecord: (record) => display.take(record),
      onNotice: (sentence) => display.say(sentence),
    });
    const { summary, folder } = done;
    return living === undefined || summary === undefined
      ? done
      : { folder, summary: await living.summarized(summary, folder, (sentence) => display.say(sentence)) };
  } finally {
    signal.removeEventListener('abort', stopping);
    display.finish();
  }
}

async function dryRun(file: string, { islands, device }: TrainOptions, context: CommandContext): Promise<number> {
  requireProvider(device ?? 'cpu');
  const { environment } = context;
  tell('the dry run trains a few steps to measure them; with a large model that takes minutes');
  const plan = await withStages(tell, (onStage) =>
    planRun(file, islands, { device: device ?? 'cpu', environment, signal: stopSignal(), onStage }),
  );
  if (plan === undefined) return 130;
  if (context.json) printJson(plan);
  else for (const line of await planLines(plan, duration)) print(line);
  return 0;
}
