import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { Option } from 'commander';
import { readSource } from '../../config/source-file.ts';
import { configReader } from '../../ml/models/config-reader.ts';
import { isLanguage, parametersOf, readModelConfig } from '../../ml/models/model.ts';
import {
  DEVICE_NAMES,
  type DescribedIslands,
  findPlan,
  type Goal,
  groupOf,
  isTooSmallForLaw,
  judge,
  lossRangeOf,
  MEASURED_NUMBERS_PER_S,
  type ModelSize,
  parseIslands,
  type Question,
} from '../../plan/index.ts';
import { answerLines, FITTED_RANGE, lossWarning } from '../../report/plan-text.ts';
import { HelioError } from '../../util/errors.ts';
import { AMOUNT, amount, duration, number, rate, whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';

export interface PlanOptions {
  /** A number, or a file. */
  readonly islands: string;
  readonly device?: DescribedIslands['device'];
  readonly devices?: number;
  readonly tokensPerS?: number;
  /** Mbit/s. */
  readonly up?: number;
  readonly down?: number;
  readonly hostLink: number;
  /** Milliseconds. */
  readonly latency?: number;
  readonly hostSpeed: number;
  readonly tokens?: number;
  readonly loss?: number;
  /** Seconds. */
  readonly deadline?: number;
  readonly for: Goal;
  readonly carbon?: number;
  readonly powerPrice?: number;
  readonly rent?: number;
  readonly hours?: number;
}

export function registerPlan({ command, finish, context }: Registrar): void {
  command(
    'plan <model>',
    'estimate the feasibility, settings, time and cost of training a model on a set of islands',
    '  heliotrope plan 107B --islands 20 --up 1Gbit/s\n  heliotrope plan ./my-model/config.json --islands islands.yaml --for carbon --deadline 30d',
  )
    .requiredOption('--islands <n>', 'number of islands, or a file that describes them: examples/islands.yaml')
    .addOption(new Option('--device <name>', 'accelerator type; default: h100').choices(DEVICE_NAMES))
    .option('--devices <n>', 'devices per island; default: the fewest that hold the model', whole(1, 1e6))
    .option('--tokens-per-s <n>', 'measured throughput of each island', number(1e-3, 1e12))
    .option('--up <rate>', 'upload bandwidth of each island; default: 1Gbit/s', rate)
    .option('--down <rate>', 'download bandwidth of each island; default: the same as --up', rate)
    .option('--latency <ms>', 'round-trip time to the coordinator; default: 80', number(0, 60_000))
    .addOption(
      new Option('--host-link <rate>', "the coordinator's bandwidth in each direction")
        .argParser(rate)
        .default(10_000, '10Gbit/s'),
    )
    .option(
      '--host-speed <times>',
      "the coordinator's merge throughput relative to the two-core reference machine",
      number(0.01, 1e6),
      1,
    )
    .option('--tokens <n>', 'training tokens; default: 20 per parameter', amount)
    .option('--loss <nats>', 'target loss, instead of --tokens', number(0, 100))
    .option('--deadline <duration>', 'maximum training time: 30d', duration)
    .addOption(new Option('--for <goal>', 'quantity to minimize').choices(['time', 'cost', 'carbon']).default('time'))
    .option(
      '--carbon <g/kWh>',
      'carbon intensity of the electricity; default: 473, the world average',
      number(0, 10_000),
    )
    .option('--power-price <dollars>', 'price per kWh, if the rent does not include electricity', number(0, 1_000))
    .option(
      '--rent <dollars>',
      'price per device-hour; 0 for your own devices; default: a typical price',
      number(0, 1e6),
    )
    .option('--hours <n>', 'hours per day in which energy is available', number(0.01, 24))
    .action(async (model: string, options: PlanOptions) => finish(await plan(model, options, context())));
}

/** Says what training a model on such islands would take. Nothing is trained, and nothing is asked of a network. */
export async function plan(model: string, options: PlanOptions, context: CommandContext): Promise<number> {
  if (options.loss !== undefined && options.tokens !== undefined)
    throw new HelioError(
      'HELIO-1006',
      '--loss and --tokens both say when training ends.',
      'Give one of them: how long a loss takes is what `plan` answers.',
    );
  const size = sizeOf(model);
  if (options.loss !== undefined && isTooSmallForLaw(size.parameters))
    throw new HelioError(
      'HELIO-1006',
      `--loss ${options.loss}: the scaling law cannot predict the loss of so small a model. It was fitted to ${FITTED_RANGE}.`,
      'Give --tokens instead, or measure the loss with a short run.',
    );
  const question: Question = {
    model: size,
    // 20 tokens a parameter: the most that a given amount of computing teaches (Chinchilla, arXiv 2203.15556).
    until: options.loss === undefined ? { tokens: options.tokens ?? 20 * size.parameters } : { loss: options.loss },
    groups: groupsOf(options),
    host: { bitsPerS: 1e6 * options.hostLink, numbersPerS: options.hostSpeed * MEASURED_NUMBERS_PER_S },
    goal: options.for,
    deadlineS: options.deadline,
  };
  const found = findPlan(question);
  if (found === undefined)
    throw new HelioError(
      'HELIO-1006',
      `--loss ${options.loss}: by the scaling law no amount of text brings a model of this size there.`,
      'Ask for a higher loss, or take a larger model.',
    );
  const verdict = judge(question, found);
  const range = lossRangeOf(size, found.tokens);
  const answer = { plan: found, verdict };
  if (context.json)
    printJson({
      question,
      ...(range === 'unusable' ? withoutLosses(answer) : answer),
      lossEstimate: { range, warning: lossWarning(range) ?? null },
    });
  else for (const line of answerLines(question, found, verdict)) print(line);
  return 0;
}

/** A copy in which every predicted loss is null. */
const withoutLosses = (answer: object): object =>
  JSON.parse(JSON.stringify(answer, (key, value: unknown) => (key === 'loss' ? null : value)));

/** `--islands 20`, or a file that describes them. Options hold for all that the file does not say. */
function groupsOf({ islands, ...options }: PlanOptions): Question['groups'] {
  const otherwise: DescribedIslands = {
    device: options.device,
    devices: options.devices,
    tokensPerS: options.tokensPerS,
    uplinkMbitPerS: options.up,
    downlinkMbitPerS: options.down,
    roundTripMs: options.latency,
    gCO2ePerKWh: options.carbon,
    pricePerKWh: options.powerPrice,
    rentPerHour: options.rent,
    hoursPerDay: options.hours,
  };
  // Also 1e9 and -3 are numbers, and no names of files.
  const count = islands.trim() === '' ? Number.NaN : Number(islands);
  if (!Number.isNaN(count)) {
    if (Number.isInteger(count) && count >= 1 && count <= 1e6)
      return [groupOf({ name: 'each island', count }, otherwise, 0)];
    throw new HelioError('HELIO-1006', `--islands ${islands}: there may be 1 to 1,000,000.`, 'Give another number.');
  }
  const source = readSource(islands, {
    code: 'HELIO-1011',
    what: 'islands file',
    where: 'Give a number of islands, or a file such as examples/islands.yaml.',
  });
  const groups = parseIslands(source, islands);
  for (const [key, value] of Object.entries(otherwise))
    if (value !== undefined && groups.every((group) => Object.hasOwn(group, key)))
      tell(`${islands} gives ${key} for all of its islands, so the option for it changes nothing`);
  return groups.map((described, i) => groupOf(described, otherwise, i));
}

/** `107B`, or the `config.json` of a model, or its folder. */
function sizeOf(model: string): ModelSize {
  if (!existsSync(model)) {
    if (AMOUNT.test(model) && Number.parseFloat(model) > 0) return { parameters: amount(model) };
    throw new HelioError(
      'HELIO-1006',
      `${model} is no size of a model, and no file.`,
      'Give its parameters, as 350M or 107B, or its config.json.',
    );
  }
  const file = statSync(model).isDirectory() ? path.join(model, 'config.json') : model;
  const source = readSource(file, {
    code: 'HELIO-1006',
    what: "model's configuration",
    where: 'Name a folder that has a config.json, or give parameters, as 350M or 107B.',
  });
  const config = readModelConfig(configReader(source, file));
  if (!isLanguage(config))
    throw new HelioError(
      'HELIO-1006',
      `${file} is of a model for tables or images, and the scaling laws of a plan are those of language models.`,
      'See how long it takes by a trial: heliotrope train RUN.yaml --dry-run; or with many islands: heliotrope simulate RUN.yaml.',
    );
  const parameters = parametersOf(config).reduce((sum, { shape }) => sum + shape.reduce((a, b) => a * b, 1), 0);
  const { layers, width, contextLength: context, vocabularySize } = config;
  return { parameters, vocabularySize, attention: { layers, width, context } };
}
