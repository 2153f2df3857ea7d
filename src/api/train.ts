/** Training on this machine, for `heliotrope train` and the public `train`. */

import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { countsOf } from '../coordinator/config/checks/memory-checks.ts';
import { isClassifierRun } from '../coordinator/config/classifier-job.ts';
import { startsWithFirstIsland, usesIslandPerDevice } from '../coordinator/config/draft.ts';
import { readFolderConfig } from '../coordinator/config/model-chain.ts';
import {
  type LoadedRun,
  loadRun,
  type ReadRun,
  type RunFileSource,
  storedJobOf,
} from '../coordinator/config/run-file.ts';
import { findRun } from '../coordinator/run-folder/run-folder.ts';
import { fetchHubConfig, hubNameOf, placeOfModel } from '../data/hub/model.ts';
import { pyTorchReason } from '../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../exchange/protocol/run-file/run-kind.ts';
import { countLocalDevices } from '../ml/engine-choice/local-devices.ts';
import { requireLocalMemory } from '../ml/engine-choice/local-islands.ts';
import type { EngineOptions } from '../ml/engine-choice/options.ts';
import { selectEngine, withoutRepeats } from '../ml/engine-choice/select-engine.ts';
import { EMBEDDED_CPU, selectionArguments } from '../ml/engine-choice/selection.ts';
import { transformersProblem } from '../ml/engine-choice/transformers-version.ts';
import { needsPyTorch, titleOf } from '../ml/models/model.ts';
import { orUndefined } from '../util/attempt.ts';
import { HelioError } from '../util/errors.ts';
import type { OperationContext } from './context.ts';
import { findPython } from './launch/local/find-python.ts';
import { type LocalRun, runLocally } from './launch/local/local-run.ts';
import type { RunInHomes } from './launch/simulated/run-in-homes.ts';
import type { TrainEvent } from './types.ts';

export interface LocalTraining extends EngineOptions {
  readonly islands?: number;
  readonly resume?: string;
  readonly dryRun?: boolean;
  /** The address options of `serve`. With them, other machines may join the run. */
  readonly addressArguments?: readonly string[] | undefined;
  /** A file of simulated homes, and the speed-up of their clock. */
  readonly homes?: string;
  readonly speed?: string;
  /** Number of islands that train with PyTorch. */
  readonly torch?: number;
}

/**
 * Checks that built-in islands can train the run.
 *
 * @returns the loaded run file, or its path if it does not exist
 * @throws HelioError HELIO-1006
 */
export function loadTrainable(file: string | undefined, options: LocalTraining, runs: string): RunFileSource {
  if ((file === undefined) === (options.resume === undefined)) {
    throw new HelioError(
      'HELIO-1006',
      'train takes either a run file or --resume RUN.',
      'For example: `heliotrope train examples/minimal.yaml`.',
    );
  }
  const runFile = file ?? path.join(findRun(runs, options.resume!), 'run.yaml');
  if (!existsSync(runFile)) return runFile;
  const run = loadRun(runFile);
  requireBuiltInModel(run);
  return run;
}

/** @throws HelioError HELIO-1006 for a federated query or an external PyTorch model */
function requireBuiltInModel({ file, job }: LoadedRun): void {
  const kind = runKindOf(job);
  if (kind.name === 'analytics')
    throw new HelioError(
      'HELIO-1006',
      `${file} is a federated query over the tables of several sites, but the islands that \`train\` starts have no data of their own.`,
      `Host it with \`heliotrope serve ${path.basename(file)}\`, and let each site join with --data.`,
    );
  if (kind.name !== 'external') return;
  throw new HelioError(
    'HELIO-1006',
    `${file} trains an external PyTorch model, which the islands that \`train\` starts cannot build.`,
    `Host the run with \`heliotrope serve ${path.basename(file)}\`, and join it from your PyTorch training loop (docs/guides/pytorch.md).`,
  );
}

/** @throws HelioError HELIO-1006 for conflicting options */
export function checkLocalTraining(_file: RunFileSource, options: LocalTraining): void {
  if (options.speed !== undefined && options.homes === undefined)
    throw new HelioError('HELIO-1006', '--speed is given without --homes.', 'Add --homes FILE, or remove --speed.');
  if (options.torch !== undefined && options.homes !== undefined)
    throw new HelioError(
      'HELIO-1006',
      '--torch is given with --homes.',
      'Remove one of them: simulated homes cannot run Python islands.',
    );
  // The islands would report it only after the run's folder has been created.
  const priority = process.env.HELIOTROPE_PRIORITY ?? '';
  if (!['', 'low', 'normal'].includes(priority))
    throw new HelioError(
      'HELIO-1006',
      `HELIOTROPE_PRIORITY is "${priority}".`,
      'Set it to low or normal, or unset it.',
    );
}

interface TrainContext extends Pick<OperationContext, 'runs' | 'environment' | 'confirm'> {
  /** Stops the run with a checkpoint. */
  readonly signal: AbortSignal;
  readonly emit: (event: TrainEvent) => void;
  /** The opened `homes` file. */
  readonly homes?: RunInHomes | undefined;
  /** The result of {@link loadTrainable} for this run. */
  readonly runFile?: RunFileSource | undefined;
}

/** The number of islands: as given, or one per device for a new fine-tune. Undefined leaves it to the run file. */
export async function localIslandsOf(
  { job }: ReadRun,
  options: LocalTraining,
  environment: NodeJS.ProcessEnv,
): Promise<number | undefined> {
  if (options.islands !== undefined || options.resume !== undefined) return options.islands;
  const isOpen = options.addressArguments !== undefined && startsWithFirstIsland(job);
  if (!isOpen && !usesIslandPerDevice(job)) return undefined;
  return options.torch || countLocalDevices(options, environment);
}

type EngineContext = Omit<OperationContext, 'runs'> & { readonly signal: AbortSignal };

/**
 * Chooses the engine once for all islands of a local run, and deals the GPUs to them.
 * @returns lists of `join` arguments, which the islands take in turn
 * @throws HelioError HELIO-2003 if the run cannot fit in this machine's memory
 */
export async function engineArgumentsFor(
  runFile: RunFileSource,
  options: LocalTraining,
  context: EngineContext,
): Promise<readonly (readonly string[])[]> {
  const { dryRun, homes, torch = 0 } = options;
  const run = loadRun(runFile, options.islands);
  // Count one island for a dry run or simulated homes, and skip Python islands, which check their own memory.
  const islands = dryRun === true || homes !== undefined ? 1 : run.job.islands - torch;
  await requireLocalMemory(run, islands, options, context.environment);
  return selectFor(run, options, context);
}

/** The data, or a base that was not downloaded yet, may need PyTorch. @returns undefined if the first choice stands */
export const reselectFor = async (prepared: Job, options: LocalTraining, context: EngineContext) =>
  pyTorchReason(prepared) === undefined ? undefined : selectFor({ job: prepared, folder: '' }, options, context);

/** Known before the run's folder is made, so that a declined install leaves earlier runs in place. */
function baseReasonOf({ model: { base } }: Job, folder: string): string | undefined {
  const model = base === undefined ? undefined : orUndefined(() => readFolderConfig(placeOfModel(base, folder)));
  return model !== undefined && needsPyTorch(model) ? `only transformers builds this ${titleOf(model)}` : undefined;
}

/** Refuses a base that the user's own Python cannot build, when at most its config.json has been downloaded. */
async function requireTransformers({ job, folder }: ReadRun, python: string, context: EngineContext): Promise<void> {
  const { base } = job.model;
  const problem = base && (await transformersProblem(python, context.environment));
  if (!problem) return;
  const options = { environment: context.environment, say: () => {} };
  // The download of the whole model reports a failure.
  const place = hubNameOf(base) === undefined ? base : await fetchHubConfig(base, options).catch(() => base);
  const known = { ...job, model: { ...job.model, base: place } };
  if (baseReasonOf(known, folder) !== undefined || (await isClassifierRun(known, folder))) throw problem;
}

async function selectFor(
  { job, folder }: ReadRun,
  options: LocalTraining,
  { notify, ...context }: EngineContext,
): Promise<readonly (readonly string[])[]> {
  const islands = job.islands - (options.torch ?? 0);
  if (islands < 1) return [[]];
  const threads = Math.max(1, Math.floor(availableParallelism() / job.islands));
  const isClassifier = job.model.config === undefined && (await isClassifierRun(job, folder));
  const reason = isClassifier
    ? { isClassifier, baseReason: 'the run uses a pretrained classifier' }
    : { baseReason: baseReasonOf(job, folder) };
  const run = { job, counts: countsOf(job, folder), ...reason };
  // If the user stops the command here, the run starts and stops at once, as after any early Ctrl-C.
  const selections = await selectEngine(options, { ...context, say: notify, threads, islands, run }).catch(
    (error: unknown) => (context.signal.aborted ? [EMBEDDED_CPU] : Promise.reject(error)),
  );
  const own = context.environment.HELIOTROPE_PYTHON;
  if (own && (selections[0]!.pytorch?.python ?? own) === own)
    await requireTransformers({ job, folder }, own, { ...context, notify });
  return selections.map(selectionArguments);
}

/** Trains `file`, or resumes `options.resume`, with a coordinator process and one process per island. */
export async function trainRun(
  file: string | undefined,
  options: LocalTraining,
  { runs, environment, signal, emit, homes, confirm, runFile }: TrainContext,
): Promise<LocalRun> {
  const source = file === undefined ? ['--resume', findRun(runs, options.resume!)] : [file];
  if (file !== undefined && !existsSync(file)) {
    throw new HelioError(
      'HELIO-1001',
      `The run file ${file} does not exist.`,
      'Check the path. examples/ has run files to start from.',
    );
  }
  const notify = (sentence: string): void => emit({ kind: 'notice', sentence });
  const run = loadRun(runFile ?? file ?? path.join(source[1]!, 'run.yaml'));
  const islands = homes?.islands ?? (await localIslandsOf(run, options, environment));
  if (homes !== undefined && run.job.energy.plan !== undefined)
    notify('energy.plan has no effect on simulated homes: each follows its own policy.');
  const chosen = { ...options, ...(islands === undefined ? {} : { islands }) };
  const engineContext = { environment, notify: withoutRepeats(notify), confirm, signal };
  const { summary, folder } = await runLocally({
    engineArguments: await engineArgumentsFor(run, chosen, engineContext),
    expected: { islands: islands ?? run.job.islands, runs },
    reselect: (line) =>
      reselectFor(
        { ...(file === undefined ? run.job : storedJobOf(line.folder)), islands: line.islands },
        chosen,
        engineContext,
      ),
    ...(homes === undefined ? {} : { homes: homes.homes, threads: homes.threads }),
    ...(options.torch === undefined ? {} : { torch: { islands: options.torch, python: findPython(environment) } }),
    serveArguments: [
      ...source,
      ...(islands === undefined ? [] : ['--islands', String(islands)]),
      '--runs',
      runs,
      ...(options.addressArguments === undefined ? ['--local-islands'] : []),
    ],
    addressArguments: options.addressArguments,
    signal,
    onServing: (line) => {
      homes?.begins(line.folder);
      emit(homes === undefined ? line : { ...line, notices: [...line.notices, homes.notice] });
    },
    onRecord: (record) => emit({ kind: 'record', record }),
    onNotice: notify,
  });
  if (homes === undefined || summary === undefined) return { summary, folder };
  return { folder, summary: await homes.summarized(summary, folder, notify) };
}
