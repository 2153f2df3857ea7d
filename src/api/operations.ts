/**
 * Adapts the arguments of each public function to the code that it shares with the CLI: validates them, fills in
 * defaults, and turns a failed run into an error. Each operation loads only the modules that it needs.
 */
import { randomUUID } from 'node:crypto';
import path from 'node:path';
import { z } from 'zod';
import type { Summary } from '../coordinator/report/summary.ts';
import { DEVICE_OPTIONS, ENGINE_OPTIONS } from '../ml/engine-choice/options.ts';
import { aliasesOf } from '../util/aliases.ts';
import { HelioError } from '../util/errors.ts';
import { keyNamesOf, withStoredNames } from '../util/formats/key-names.ts';
import { sanitized } from '../util/terminal-text.ts';
import { PUBLIC_ADDRESS, WEB_ORIGIN } from './address-patterns.ts';
import type { RunBundle } from './client/transfers.ts';
import { asCommandOptions } from './command-options.ts';
import type { OperationContext } from './context.ts';
import { optionWarnings } from './ignored-options.ts';
import { islandsSchema } from './plan/islands-file.ts';
import { SIMULATED_WORLD } from './schemas/simulation-label.ts';
import type { OperationName } from './task.ts';
import type * as api from './types.ts';

interface TaskContext extends OperationContext {
  readonly signal: AbortSignal;
  readonly emit: (event: api.ServeEvent | api.SimulateEvent) => void;
}

const text = z.string().min(1);
const flag = z.boolean();
const integer = (min: number, max: number) => z.int().min(min).max(max);
const number = (min: number, max: number) => z.number().min(min).max(max);
const mbitPerS = z.number().min(0.05);
const device = z.enum(DEVICE_OPTIONS);
const engine = z.enum(ENGINE_OPTIONS);
/** The API has no terminal, so only `yes` consents to a download. */
const consentOf = ({ yes }: { readonly yes?: boolean }) => (yes === true ? async () => true : undefined);
const islands = integer(1, 1_000);
const document = z.union([text, z.looseObject({})], 'expected a path or an object');

function parse<T>(schema: z.ZodType<T>, value: unknown, name: string): T {
  const parsed = schema.safeParse(value);
  if (parsed.success) return parsed.data;
  const { path: keys, message } = parsed.error.issues[0]!;
  const given = keys.reduce((parent, key) => Object(parent)[key], value);
  // Only scalars are quoted: the options as a whole may hold a database password.
  const shown = typeof given === 'object' ? '' : ` (got ${typeof given === 'number' ? given : JSON.stringify(given)})`;
  throw new HelioError(
    'HELIO-1006',
    `${[name, ...keys].join('.')}: ${message}${shown}.`,
    'See docs/reference/typescript.md.',
  );
}

/** A parser for the options `T`. It needs a schema for each key, so the type and its validation stay in step. */
const optionsOf =
  <T>(shape: { readonly [K in Exclude<keyof T, keyof api.TaskOptions>]-?: z.ZodType<T[K]> }) =>
  (options: unknown) =>
    parse(z.strictObject(shape as z.ZodRawShape).partial(), options, 'options') as Omit<T, keyof api.TaskOptions>;

const trainOptions = optionsOf<api.TrainOptions>({
  runs: text,
  islands,
  device,
  engine,
  yes: flag,
  torch: islands,
  homes: text,
  speed: text,
});

const serveOptions = optionsOf<api.ServeOptions>({
  ...{ runs: text, islands, continue: flag, lan: flag, store: text, blobs: text },
  ...{ host: text, port: integer(0, 65_535), tls: z.enum(['self-signed', 'none']), tlsCert: text, tlsKey: text },
  ...{ maxUplinkMbitPerS: mbitPerS },
  idleTimeoutS: number(1, 1e7),
  heartbeatTimeoutS: number(1, 3_600),
  lingerS: number(0, 3.2e9),
  announce: z.array(z.string().regex(PUBLIC_ADDRESS, 'expected HOST:PORT, or https://HOST without a path')),
  trustProxy: z.array(text),
  allowOrigin: z.array(z.string().regex(WEB_ORIGIN, 'expected an origin such as https://example.org')),
});

const joinOptions = optionsOf<api.JoinOptions>({
  ...{ name: text, threads: integer(1, 1_024), device, state: text, site: text, contract: text, at: z.array(text) },
  ...{
    data: z.array(text).min(1),
    epsilon: number(0, 1e6),
    evaluate: flag,
    allowUnmasked: flag,
    fetch: flag,
    compare: flag,
    engine,
    yes: flag,
  },
  ...{ maxUplinkMbitPerS: mbitPerS, maxDownlinkMbitPerS: mbitPerS },
  publicName: text,
  publicRegion: text,
  dataCacheGB: number(0, 1e6),
  reconnectTimeoutS: number(0, 1e7),
  listen: z.union([integer(1_024, 65_535), z.literal(false)], 'expected a port from 1024 to 65535, or false'),
});

const simulateOptions = optionsOf<api.SimulateOptions>({ out: text, seed: integer(0, 2 ** 31 - 1) });

const groups = islandsSchema.shape.islands;
const group = groups.element.shape;

/** Validates island groups, which may use either name of each key of an islands file. */
function parseGroups(islands: readonly unknown[]): z.output<typeof groups> {
  const stored = withStoredNames(keyNamesOf(aliasesOf('islands file')), { islands }, (old, standard) => {
    throw new HelioError(
      'HELIO-1006',
      `options.${standard.join('.')} and options.${old.join('.')} are both given.`,
      `Remove ${String(old.at(-1))}, which is deprecated.`,
    );
  });
  return parse(islandsSchema, stored, 'options').islands;
}

const planOptions = optionsOf<api.PlanOptions>({
  ...{ islands: z.any(), device: group.device, devices: group.devices, tokensPerS: group.tokensPerS },
  ...{ lora: integer(1, 1_024), quantization: z.enum(['nf4', 'int8', 'none']) },
  ...{ tokens: z.number().positive(), loss: number(0, 100) },
  sequenceLength: integer(1, 1e8),
  uplinkMbitPerS: group.uplinkMbitPerS,
  downlinkMbitPerS: group.downlinkMbitPerS,
  roundTripMs: group.roundTripMs,
  hostBandwidthMbitPerS: z.number().positive(),
  hostMergeSpeed: number(0.01, 1e6),
  deadlineS: number(1, 3.2e9),
  objective: z.enum(['time', 'cost', 'carbon']),
  gCO2ePerKWh: group.gCO2ePerKWh,
  pricePerKWh: group.pricePerKWh,
  rentPerHour: group.rentPerHour,
  hoursPerDay: group.hoursPerDay,
});

/** Splits a `RunSource` into the CLI's run file argument and its `resume` option. */
async function runSourceOf(input: unknown, islands: number | undefined): Promise<{ file?: string; resume?: string }> {
  const run = parse(document, input, 'run');
  if (typeof run === 'string') return { file: path.resolve(run) };
  if ('resume' in run) return parse(z.strictObject({ resume: text }), run, 'run');
  return { file: await (await import('./run-config.ts')).temporaryRunFile(run, islands) };
}

/** Names an unnamed run object. A shared default name would move the folder that an earlier call returned. */
function withUniqueName(run: unknown): unknown {
  const isUnnamed =
    typeof run === 'object' && run !== null && !Array.isArray(run) && !('name' in run || 'resume' in run);
  return isUnnamed ? { ...run, name: `run-${randomUUID().slice(0, 8)}` } : run;
}

function runResultOf(summary: Summary | undefined, folder: string): api.RunResult | undefined {
  if (summary?.status !== 'failed') return summary && { folder, summary };
  if (summary.diverged !== undefined)
    throw new HelioError(
      'HELIO-2002',
      `The run in ${folder} failed: ${summary.diverged.what}.`,
      `${summary.diverged.remedy}.`,
    );
  throw new HelioError(
    'HELIO-5001',
    `The run ${summary.name} failed: ${summary.reason}`,
    `See its events.log in ${folder}.`,
  );
}

type Operation = (input: unknown, options: unknown, context: TaskContext) => Promise<unknown>;

export const OPERATIONS: Readonly<Record<OperationName, Operation>> = {
  async train(input, given, context): Promise<api.RunResult | undefined> {
    const options = trainOptions(given);
    for (const warning of optionWarnings('train', input, options)) context.notify(warning);
    const runs = path.resolve(options.runs ?? context.runs);
    const { checkLocalTraining, loadTrainable, trainRun } = await import('./train.ts');
    const homes =
      options.homes === undefined
        ? undefined
        : (await import('./launch/simulated/run-in-homes.ts')).runInHomes(options);
    const { file, ...resume } = await runSourceOf(withUniqueName(input), homes?.islands ?? options.islands);
    const training = { ...options, ...resume };
    const runFile = loadTrainable(file, training, runs);
    checkLocalTraining(runFile, training);
    const { summary, folder } = await trainRun(file, training, {
      ...context,
      runs,
      runFile,
      homes,
      confirm: consentOf(options),
    });
    return runResultOf(summary, folder);
  },

  async serve(input, given, task): Promise<api.RunResult | undefined> {
    const { runs = task.runs, ...chosen } = asCommandOptions(serveOptions(given));
    const context = { ...task, runs: path.resolve(runs) };
    const { runOriginOf, SERVE_DEFAULTS, serveRun, storedResult } = await import('./serve.ts');
    const { file, ...resume } = await runSourceOf(input, chosen.islands);
    for (const warning of optionWarnings('serve', file, { ...chosen, ...resume })) context.notify(warning);
    const options = { ...SERVE_DEFAULTS, ...chosen, ...resume };
    const run = file && (await import('../coordinator/config/run-file.ts')).loadRun(file);
    const source = runOriginOf(run, options, context);
    if (source === 'finished') return storedResult(run!, context.runs);
    const summary = await serveRun(source, options, context, {
      emit: (line) => line.kind !== 'error' && context.emit(line),
      onSummary: (summary) => context.emit({ kind: 'result', summary }),
      stop: new AbortController().signal,
      interrupt: context.signal,
    });
    return runResultOf(
      summary,
      source.kind === 'resume' ? source.folder : path.join(context.runs, summary?.name ?? ''),
    );
  },

  async join(input, given, context): Promise<api.JoinResult | undefined> {
    const [invitation, options] = [parse(text, input, 'invitation'), asCommandOptions(joinOptions(given))];
    for (const warning of optionWarnings('join', invitation, options)) context.notify(warning);
    const { joinRun } = await import('./join.ts');
    const { JOIN_DEFAULTS } = await import('./join/options.ts');
    const notify = (message: string): void => context.notify(sanitized(message));
    const joined = await joinRun(
      invitation,
      { ...JOIN_DEFAULTS, ...options },
      { ...context, notify, confirm: consentOf(options) },
    );
    if (joined === undefined) return undefined;
    const { isStopped: _, ...result } = joined;
    if (result.ending !== 'failed') return result;
    throw new HelioError(
      'HELIO-5003',
      `The run that ${result.island} joined has failed.`,
      "Ask the run's host for the cause.",
    );
  },

  async simulate(input, given, { emit, notify }): Promise<api.SimulateResult> {
    const [world, options] = [parse(document, input, 'world'), simulateOptions(given)];
    const { isRunFile, readWorldSource, simulateSource } = await import('./simulate.ts');
    const inline = JSON.stringify(world, null, 2);
    const file =
      typeof world === 'string' ? world : isRunFile(inline) ? (await runSourceOf(world, undefined)).file : undefined;
    const { outcome } = await simulateSource(
      file === undefined ? inline : readWorldSource(file),
      file ?? 'world',
      options,
      {
        notify,
        onProgress: (progress) => emit({ kind: 'progress', ...progress }),
        onEvaluation: (point) => emit({ kind: 'evaluation', ...point }),
      },
    );
    return { ...outcome, simulation: SIMULATED_WORLD };
  },

  async plan(input, given, { notify }): Promise<api.PlanResult> {
    const model = parse(
      z.union([text, z.int().positive()], 'expected a number of parameters, a size or a path'),
      input,
      'model',
    );
    const options = asCommandOptions(planOptions(given));
    const islands = Array.isArray(options.islands)
      ? parseGroups(options.islands)
      : String(
          parse(
            z.union([text, z.number()], 'expected a number, an array or a path'),
            options.islands,
            'options.islands',
          ),
        );
    const { PLAN_DEFAULTS, planResultOf, planTraining } = await import('./plan.ts');
    return planResultOf(planTraining(String(model), { ...PLAN_DEFAULTS, ...options, islands }, notify));
  },

  async bundleRun(input): Promise<RunBundle> {
    return (await import('./client/run-bundle.ts')).bundleRun(parse(document, input, 'run'));
  },

  async loadRunFile(input, given): Promise<api.RunConfig> {
    optionsOf<api.TaskOptions>({})(given);
    return (await import('./run-config.ts')).loadRunConfig(parse(text, input, 'file'));
  },
};
