import path from 'node:path';
import { Option } from 'commander';
import {
  checkLocalTraining,
  engineArgumentsFor,
  type LocalTraining,
  localIslandsOf,
  requireTrainable,
  reselectFor,
  trainRun,
} from '../../api/train.ts';
import type { TrainEvent } from '../../api/types.ts';
import { withoutRepeats } from '../../engine-choice/select-engine.ts';
import type { LocalRun } from '../../launch/local/local-run.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { reportLines } from '../../report/summary-text.ts';
import type { RecordPreview } from '../../run/views/record-preview.ts';
import { HelioError } from '../../util/errors.ts';
import { count, duration, integer } from '../../util/format.ts';
import {
  deviceOption,
  engineOption,
  exitOnStdinCloseOption,
  ISLANDS_OPTION,
  keepOpenOption,
  whole,
  withAddress,
  withConditions,
  YES_OPTION,
} from '../common/arguments.ts';
import { confirmation } from '../common/confirm.ts';
import {
  type CommandContext,
  colorful,
  onParentGone,
  print,
  printJson,
  printNotice,
  type Registrar,
  stopSignal,
  tell,
} from '../common/context.ts';
import { planLines } from '../common/estimate-text.ts';
import { exitStatusOf, leftPaused } from '../common/exit-status.ts';
import { lazyModule } from '../common/lazy-module.ts';
import { recordLines } from '../common/record-text.ts';
import { ProgressDisplay, UNKNOWN_RUN_LENGTH } from '../live/progress-display.ts';
import { withStages } from '../live/stages.ts';
import type { OnMarket } from '../market/train.ts';

// These modules are loaded lazily, because most runs need none of them.
const { trainOnMarket } = lazyModule(() => import('../market/train.ts'));
const { livingHomes } = lazyModule(() => import('../live/living-homes.ts'));
const { planRun } = lazyModule(() => import('../../launch/estimate/dry-run.ts'));

export interface TrainOptions extends LocalTraining, Omit<OnMarket, 'islands' | 'resume'> {
  /** Rents the islands instead of starting them on this machine. */
  readonly on?: 'market';
  readonly parent?: boolean;
}

export function registerTrain({ command, finish, context }: Registrar): void {
  const training = command(
    'train [run.yaml]',
    'train with a coordinator and islands on this machine, or on rented islands',
    '  heliotrope train examples/minimal.yaml\n  heliotrope train run.yaml --islands 2 --dry-run\n  heliotrope train --resume my-run\n  heliotrope train run.yaml --on market --budget 20 --max-carbon 50\n\nA run file needs only this:\n  data: ./texts/*.txt\n\nOr, to fine-tune a model with LoRA:\n  model: HuggingFaceTB/SmolLM2-135M-Instruct\n  data: ./chats.jsonl',
  )
    .option(...ISLANDS_OPTION)
    .option('--resume <run>', 'resume an interrupted run from its last checkpoint')
    .addOption(deviceOption())
    .addOption(engineOption())
    .option(...YES_OPTION)
    .option('--homes <file>', 'run each island in a simulated home from this file, under its energy policy')
    .option('--speed <times>', 'with --homes: speed-up of the simulated clock; default: 1440x, a day per minute')
    .option(
      '--torch <n>',
      'number of islands that train with PyTorch (to install it, see docs/start/install.md)',
      whole(1, 1_000),
    )
    .option('--dry-run', 'estimate memory, network traffic, time and energy instead of training')
    .addOption(exitOnStdinCloseOption('with --dry-run: stop when stdin is closed').hideHelp())
    .addOption(new Option('--on <where>', 'host the run on this machine and rent its islands').choices(['market']))
    .option('--budget <credits>', 'credits to hold in escrow; work that is not yet billed can exceed them')
    .addOption(keepOpenOption())
    .option('--market <url>', 'address of the market; default: HELIOTROPE_MARKET')
    .action(async (file: string | undefined, options: TrainOptions) => finish(await train(file, options, context())));
  withAddress(withConditions(training), 7_420);
}

/** Trains a run file or resumes an interrupted run. @returns the exit status */
export async function train(file: string | undefined, options: TrainOptions, context: CommandContext): Promise<number> {
  if (options.dryRun === true && (options.resume !== undefined || options.on !== undefined))
    throw new HelioError(
      'HELIO-1006',
      '--dry-run cannot be combined with --resume or --on market.',
      'Use `heliotrope train RUN.yaml --dry-run`, or `heliotrope market quote RUN.yaml` for the price of rented islands.',
    );
  const runFile = requireTrainable(file, options, context.runs);
  checkHardwareOptions(options);
  if (options.on === 'market') return trainOnMarket(file, options, context);
  if (options.budget !== undefined)
    throw new HelioError(
      'HELIO-1006',
      '--budget is given without --on market.',
      'Add --on market, or remove --budget: local islands cost nothing.',
    );
  checkLocalTraining(runFile, options);
  if (options.dryRun === true) return dryRun(runFile, options, context);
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

/** `--device` and `--engine` choose this machine's hardware; `--gpu` and `--min-gpu-memory` choose rented hardware. */
function checkHardwareOptions({ on, device = 'auto', engine, gpu, minGpuMemory }: TrainOptions): void {
  if (on === undefined && (gpu !== undefined || minGpuMemory !== undefined))
    throw new HelioError(
      'HELIO-1006',
      `${gpu === undefined ? '--min-gpu-memory' : '--gpu'} is given without --on market.`,
      "Add --on market to rent such GPUs. To require this machine's GPU, use --device.",
    );
  if (on === 'market' && (device !== 'auto' || engine !== undefined))
    tell('--device and --engine do not apply to rented islands. To rent GPUs, use --gpu.');
}

/** Trains on this machine, with progress on stderr. */
export async function trainLocally(
  file: string | undefined,
  options: TrainOptions,
  context: CommandContext,
  signal: AbortSignal,
): Promise<LocalRun> {
  const homes = options.homes === undefined ? undefined : await livingHomes(options, context);
  let display = new ProgressDisplay(process.stderr, UNKNOWN_RUN_LENGTH, context.environment);
  const stopping = (): void => display.say('stopping with a checkpoint; press Ctrl-C again to stop without one');
  const emit = (event: TrainEvent): void => {
    if (event.kind === 'record') return display.take(event.record);
    if (event.kind === 'notice') return display.say(event.sentence);
    display = new ProgressDisplay(process.stderr, event, context.environment, homes?.view);
    if (event.keptAs !== null) display.say(`the earlier run is kept in ${path.relative('', event.keptAs)}`);
    display.say(
      `${count(event.islands, 'island')}, ${integer(event.parameters)} parameters, folder ${path.relative('', event.folder) || '.'}`,
    );
    if (event.dashboard !== null) display.say(`to watch it in a browser: ${event.dashboard}`);
    for (const notice of event.notices) display.say(notice);
  };
  signal.addEventListener('abort', stopping);
  try {
    return await trainRun(file, options, { ...context, signal, emit, homes, confirm: confirmation(options.yes) });
  } finally {
    signal.removeEventListener('abort', stopping);
    display.finish();
  }
}

async function dryRun(file: string, options: TrainOptions, context: CommandContext): Promise<number> {
  const { environment } = context;
  const parentGone = new AbortController();
  if (options.parent === true) onParentGone(() => parentGone.abort());
  const [signal, confirm] = [AbortSignal.any([stopSignal(), parentGone.signal]), confirmation(options.yes)];
  const islands = await localIslandsOf(file, options, environment);
  const chosen = { ...options, ...(islands === undefined ? {} : { islands }) };
  const selecting = { environment, notify: withoutRepeats(tell), confirm, signal };
  const engineArguments = await engineArgumentsFor(file, chosen, selecting);
  const selectEngine = (job: Job) => reselectFor(job, chosen, selecting);
  signal.addEventListener('abort', () => tell('stopping the dry run; press Ctrl-C again to stop at once'), {
    once: true,
  });
  tell('the dry run times a few training steps; with a large model this takes minutes');
  const onRecord = (record: RecordPreview): void => {
    if (context.json) return;
    print('The first record:');
    for (const line of recordLines(record)) print(`  ${line}`);
  };
  const plan = await withStages(
    (_line, notice) => printNotice(notice),
    (onStage) => planRun(file, islands, { engineArguments, selectEngine, environment, signal, onStage, onRecord }),
  );
  if (plan === undefined) return 130;
  if (context.json) printJson(plan);
  else for (const line of planLines(plan, duration)) print(line);
  return 0;
}
