import path from 'node:path';
import { Option } from 'commander';
import type { LocalRun } from '../../api/launch/local/local-run.ts';
import { progressOf } from '../../api/schemas/progress.ts';
import {
  checkLocalTraining,
  engineArgumentsFor,
  type LocalTraining,
  loadTrainable,
  localIslandsOf,
  reselectFor,
  trainRun,
} from '../../api/train.ts';
import type { TrainEvent } from '../../api/types.ts';
import { loadRun, type RunFileSource } from '../../coordinator/config/run-file.ts';
import type { RecordPreview } from '../../coordinator/run/views/record-preview.ts';
import { readStoredSummary } from '../../coordinator/run-folder/summary-file.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { withoutRepeats } from '../../ml/engine-choice/select-engine.ts';
import { HelioError } from '../../util/errors.ts';
import { duration, integer } from '../../util/format.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { runArgument } from '../../util/run-argument.ts';
import { addressArgumentsOf } from '../common/address-arguments.ts';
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
  print,
  printJson,
  printNotice,
  type Registrar,
  reportsToParent,
  stopSignalFor,
  tell,
} from '../common/context.ts';
import { planLines } from '../common/estimate-text.ts';
import { exitStatusOf, leftPaused } from '../common/exit-status.ts';
import { lazyModule } from '../common/lazy-module.ts';
import { printSummary, VERBOSE_OPTION } from '../common/print-summary.ts';
import { recordLines } from '../common/record-text.ts';
import {
  flaggedRunFile,
  hasRunFlags,
  NAME_OPTION,
  type RunFlags,
  SHARE_OPTION,
  settingsOnResume,
  splitArguments,
  withRunAsModel,
  withRunFlags,
} from '../common/run-flags.ts';
import { refuseRunAsFile } from '../common/run-lookup.ts';
import { withStages } from '../live/stages.ts';
import { TrainingDisplay } from '../live/training-display.ts';
import type { OnMarket } from '../market/train.ts';
import { commandHash, isInterrupted, offerToResume, resumeSame, storeCommandHash } from '../train/resume-offer.ts';

// These modules are loaded lazily, because most runs need none of them.
const { trainOnMarket } = lazyModule(() => import('../market/train.ts'));
const { livingHomes } = lazyModule(() => import('../live/living-homes.ts'));
const { planRun } = lazyModule(() => import('../../api/launch/estimate/dry-run.ts'));
const { requireOutputDir } = lazyModule(() => import('../../ml/artifacts/model/export-folder.ts'));
const { saveModel } = lazyModule(() => import('../../ml/artifacts/model/save-model.ts'));

export interface TrainOptions extends LocalTraining, RunFlags, Omit<OnMarket, 'islands' | 'resume'> {
  readonly name?: string;
  readonly verbose?: boolean;
  /** Resumes the run that the same settings left unfinished. It is `resume=True` in Python. */
  readonly resumeSame?: boolean;
  /** `logging_steps` of transformers. */
  readonly logEvery?: number | string;
  /** Receives a copy of the trained model. It is TRL's `--output_dir`. */
  readonly outputDir?: string;
  /** A folder that is only checked, because Python saves the model there itself. */
  readonly checkOutputDir?: string;
  /** Rents the islands instead of starting them on this machine. */
  readonly on?: 'market';
}

const EXAMPLES = `  heliotrope train --model HuggingFaceTB/SmolLM2-135M-Instruct --data chats.jsonl
  heliotrope train run.yaml --lr 2e-4 --epochs 1 --set model.lora.rank=16
  heliotrope train examples/minimal.yaml --islands 2 --dry-run
  heliotrope train run.yaml --host 0.0.0.0 --share-model   # friends join with the printed command
  heliotrope train --resume my-run
  heliotrope train run.yaml --on market --budget 20 --max-carbon 50

A run file needs only this:
  data: ./texts/*.txt

Or, to fine-tune a model with LoRA:
  model: HuggingFaceTB/SmolLM2-135M-Instruct
  data: ./chats.jsonl`;

export function registerTrain({ command, finish, context }: Registrar): void {
  const training = withRunFlags(command('train', 'fine-tune a model on your data, or train from a run file', EXAMPLES))
    .option(...NAME_OPTION)
    .option(...SHARE_OPTION)
    .option(...VERBOSE_OPTION)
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
    .option('--dry-run', 'only estimate memory, network traffic, time and energy')
    .addOption(exitOnStdinCloseOption().hideHelp())
    .addOption(new Option('--log-every <steps>').hideHelp())
    .addOption(new Option('--resume-same').conflicts(['resume', 'on']).hideHelp())
    .addOption(new Option('--check-output-dir <folder>').hideHelp())
    .addOption(new Option('--on <where>', 'host the run on this machine and rent its islands').choices(['market']))
    .option('--budget <credits>', 'the maximum cost, which is held in escrow')
    .addOption(keepOpenOption())
    .option('--market <url>', 'address of the market; default: HELIOTROPE_MARKET')
    .action(async (first: string | undefined, others: readonly string[], options: TrainOptions) =>
      finish(await train(...splitArguments(first, others, options), context())),
    );
  withAddress(withConditions(training), 7_420);
}

/** Trains the run that a run file and the flags describe, or resumes an interrupted run. @returns the exit status */
export async function train(
  given: string | undefined,
  options: TrainOptions,
  context: CommandContext,
): Promise<number> {
  if (options.dryRun === true && (options.resume !== undefined || options.on !== undefined))
    throw new HelioError(
      'HELIO-1006',
      '--dry-run cannot be combined with --resume or --on market.',
      'Use `heliotrope train RUN.yaml --dry-run`, or `heliotrope market quote RUN.yaml` for the price of rented islands.',
    );
  if (given !== undefined) refuseRunAsFile(given, context.runs, 'train');
  const file = await runFileOf(given, withRunAsModel(options, context.runs));
  const runFile = loadTrainable(file, options, context.runs);
  checkHardwareOptions(options);
  const outputDir = options.outputDir ?? options.checkOutputDir;
  if (outputDir !== undefined && typeof runFile !== 'string') {
    const runFolder = file === undefined ? path.dirname(runFile.file) : path.join(context.runs, runFile.job.name);
    await requireOutputDir(runFile, runFolder, outputDir);
  }
  if (options.on === 'market') return trainOnMarket(runFile, options, context);
  if (options.budget !== undefined)
    throw new HelioError(
      'HELIO-1006',
      '--budget is given without --on market.',
      'Add --on market, or remove --budget: local islands cost nothing.',
    );
  checkLocalTraining(runFile, options);
  if (options.dryRun === true) return dryRun(runFile, options, context);
  return trainHere(file, runFile, given, { ...options, addressArguments: addressArgumentsOf(options) }, context);
}

/** The run file with the flags applied. Undefined for a run to resume. */
async function runFileOf(given: string | undefined, options: TrainOptions): Promise<string | undefined> {
  const { resume } = options;
  const flags = { ...options, runName: options.name };
  if (resume !== undefined && hasRunFlags(flags)) throw settingsOnResume('train', resume);
  return resume === undefined ? flaggedRunFile(given, flags, 'train') : given;
}

/** Trains on this machine, and prints the result. @param given the user's own run file, from which `file` was made */
async function trainHere(
  file: string | undefined,
  runFile: RunFileSource,
  given: string | undefined,
  options: TrainOptions,
  context: CommandContext,
): Promise<number> {
  const { json, runs, environment } = context;
  const base = given === undefined ? process.cwd() : path.dirname(path.resolve(given));
  const hash = file !== undefined && typeof runFile !== 'string' ? commandHash(runFile, base, options) : undefined;
  // A script may have a terminal too, and must not wait for an answer.
  const ask = json || options.yes === true || environment.CI ? undefined : confirmation(false);
  const offered = hash === undefined || ask === undefined ? undefined : await offerToResume(runFile, hash, runs, ask);
  const same = hash !== undefined && options.resumeSame === true ? resumeSame(runFile, hash, runs) : undefined;
  const resume = same?.folder ?? offered;
  let undo = same?.undo;
  const onFolder = (made: string): void => {
    undo = undefined;
    if (hash !== undefined) storeCommandHash(made, hash);
  };
  // The islands inherit it.
  if (options.logEvery !== undefined) process.env.HELIOTROPE_LOGGING_STEPS = String(options.logEvery);
  const signal = stopSignalFor(options);
  const { summary, folder } = await (resume === undefined
    ? trainLocally(file, options, { ...context, runFile }, signal, onFolder)
    : trainLocally(undefined, { ...options, resume }, context, signal, onFolder)
  ).finally(() => undo?.());
  if (summary === undefined) return leftPaused(folder);
  if (json) printJson({ ...summary, folder });
  if (!json || reportsToParent(environment))
    printSummary(summary, path.relative('', folder) || '.', { verbose: options.verbose, environment });
  if (summary.status === 'interrupted') {
    const kept = (summary.checkpointStep ?? summary.steps) > 0 ? 'Stopped with a checkpoint. ' : '';
    tell(`${kept}To resume: heliotrope train --resume ${runArgument(folder)}`);
  }
  if (options.outputDir !== undefined && summary.status === 'finished')
    await saveModel(folder, options.outputDir, false, tell);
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

/** Trains on this machine, with progress on stderr. @param onFolder called once the run has its folder */
export async function trainLocally(
  file: string | undefined,
  options: TrainOptions,
  context: CommandContext & { readonly runFile?: RunFileSource },
  signal: AbortSignal,
  onFolder?: (folder: string) => void,
): Promise<LocalRun> {
  const homes = options.homes === undefined ? undefined : await livingHomes(options, context);
  const { environment } = context;
  const display = new TrainingDisplay(process.stderr, {
    environment,
    verbose: options.verbose,
    panel: homes?.view,
    admitsOthers: options.addressArguments !== undefined,
  });
  const stopping = (): void => display.say('stopping; the finished steps are kept (Ctrl-C again: exit immediately)');
  const emit = (event: TrainEvent): void => {
    display.emit(event);
    if (event.kind !== 'serving') return;
    onFolder?.(event.folder);
    const earlier = file === undefined ? unlessDamaged(() => readStoredSummary(event.folder)) : undefined;
    const step = (earlier?.steps === event.fromStep ? earlier.checkpointStep : undefined) ?? event.fromStep;
    const { steps } = progressOf({
      runStep: event.fromStep,
      steps: step,
      work: event.work,
      trainedStep: event.islands === 1 ? step : undefined,
    });
    if (step > 0) display.say(`resuming after step ${integer(steps)}`);
    if (event.keptAs !== null && isInterrupted(event.keptAs))
      display.say(`to resume the earlier run: heliotrope train --resume ${runArgument(event.keptAs)}`);
  };
  signal.addEventListener('abort', stopping);
  try {
    return await trainRun(file, options, { ...context, signal, emit, homes, confirm: confirmation(options.yes) });
  } finally {
    signal.removeEventListener('abort', stopping);
    display.finish();
  }
}

async function dryRun(file: RunFileSource, options: TrainOptions, context: CommandContext): Promise<number> {
  const { environment } = context;
  const [signal, confirm] = [stopSignalFor(options), confirmation(options.yes)];
  const run = loadRun(file);
  const islands = await localIslandsOf(run, options, environment);
  const chosen = { ...options, ...(islands === undefined ? {} : { islands }) };
  const selecting = { environment, notify: withoutRepeats(tell), confirm, signal };
  const engineArguments = await engineArgumentsFor(run, chosen, selecting);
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
    (onStage) => planRun(run, islands, { engineArguments, selectEngine, environment, signal, onStage, onRecord }),
  );
  if (plan === undefined) return 130;
  if (context.json) printJson(plan);
  else for (const line of planLines(plan, duration, process.stdout.columns)) print(line);
  return 0;
}
