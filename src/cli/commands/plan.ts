import { Option } from 'commander';
import { DEVICE_NAMES } from '../../api/plan/index.ts';
import { PLAN_DEFAULTS, type PlanOptions, planResultOf, planTraining } from '../../api/plan.ts';
import { planLines } from '../../coordinator/report/plan-text.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';
import { amount, duration, number, rate, whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';

export function registerPlan({ command, finish, context }: Registrar): void {
  command(
    'plan <model>',
    'estimate the feasibility, settings, time and cost of training a model on a set of islands',
    '  heliotrope plan 107B --islands 20 --up 1Gbit/s\n  heliotrope plan ./my-model/config.json --islands islands.yaml --objective carbon --deadline 30d',
  )
    .requiredOption('--islands <n>', 'number of islands, or a file that describes them: examples/islands.yaml')
    .addOption(new Option('--device <name>', 'accelerator type; default: h100').choices(DEVICE_NAMES))
    .option('--devices <n>', 'devices per island; default: the fewest that hold the model', whole(1, 1e6))
    .option('--tokens-per-s <n>', 'measured throughput of each island', number(1e-3, 1e12))
    .option('--up <rate>', 'upload bandwidth of each island; default: 1Gbit/s', rate)
    .option('--down <rate>', 'download bandwidth of each island; default: the same as --up', rate)
    .option('--latency <ms>', 'round-trip time to the coordinator; default: 80', number(0, 60_000))
    .addOption(
      new Option('--host-bandwidth <rate>', "the coordinator's bandwidth in each direction")
        .argParser(rate)
        .default(PLAN_DEFAULTS.hostBandwidth, '10Gbit/s'),
    )
    .addOption(
      new Option(
        '--host-merge-speed <times>',
        "the coordinator's merge throughput relative to the two-core reference machine",
      )
        .argParser(number(0.01, 1e6))
        .default(PLAN_DEFAULTS.hostMergeSpeed),
    )
    .option('--lora <rank>', 'plan a LoRA fine-tune of this rank; needs --tokens', whole(1, 1_024))
    .addOption(
      new Option(
        '--quantization <format>',
        'format of the frozen base; implies --lora 8; default: the best that fits',
      ).choices(['nf4', 'int8', 'none']),
    )
    .addOption(
      new Option(
        '--sequence-length <tokens>',
        "tokens per sequence; default: the model's maximum, with LoRA at most 2048",
      ).argParser(whole(1, 1e8)),
    )
    .option('--tokens <n>', 'training tokens; default: 20 per parameter', amount)
    .option('--loss <nats>', 'target loss, instead of --tokens', number(0, 100))
    .option('--deadline <duration>', 'maximum training time: 30d', duration)
    .addOption(
      new Option('--objective <goal>', 'quantity to minimize')
        .choices(['time', 'cost', 'carbon'])
        .default(PLAN_DEFAULTS.objective),
    )
    .option(
      '--carbon <g/kWh>',
      `carbon intensity of the electricity; default: ${WORLD_AVERAGE_G_PER_KWH}, the world average`,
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

/** Prints an estimate for training a model on the given islands. It trains nothing and uses no network. */
export async function plan(model: string, options: PlanOptions, context: CommandContext): Promise<number> {
  const planned = planTraining(model, options, tell);
  if (context.json) printJson(planResultOf(planned));
  else for (const line of planLines(planned.question, planned.plan, planned.verdict)) print(line);
  return 0;
}
