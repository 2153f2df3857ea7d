import { readFileSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import path from 'node:path';
import { parse, stringify } from 'yaml';
import { secondsPerStep, stepsThatFit } from '../../api/launch/estimate/quickstart-length.ts';
import { runStepsText } from '../../api/schemas/work-text.ts';
import { qualityOf } from '../../coordinator/report/model-quality.ts';
import type { Summary } from '../../coordinator/report/summary.ts';
import { writeReport } from '../../coordinator/run/views/write-report.ts';
import { requireProvider } from '../../ml/engine/node-runtime.ts';
import { measureMachine } from '../../ml/engine-choice/benchmark.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { count, roughly } from '../../util/format.ts';
import { tryOptionalOutput } from '../../util/optional-output.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { scratchFolder } from '../../util/scratch-folder.ts';
import { whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, stopSignal, tell } from '../common/context.ts';
import { exitStatusOf, leftPaused } from '../common/exit-status.ts';
import { printSummary } from '../common/print-summary.ts';
import { communityQuickstart } from '../community/quickstart.ts';
import { trainLocally } from './train.ts';

const BASELINES = [
  { file: 'quickstart-alone.yaml', title: 'one island alone' },
  { file: 'quickstart-synchronous.yaml', title: 'synchronous data-parallel' },
];
const COMMUNITY_JOB = 'quickstart-community.yaml';
/**
 * Total time with `--compare`, relative to the quickstart alone. The baselines train a quarter and all of its tokens,
 * in one process, which scales less well.
 */
const COMPARE_TIME_FACTOR = 2.5;
/** About three of the five homes of examples/homes.yaml have power at a time. */
const HOMES_TRAINING = 3;

interface Compared {
  readonly title: string;
  readonly summary: Summary;
  readonly folder: string;
}

export interface QuickstartOptions {
  readonly compare?: boolean;
  readonly sun?: boolean;
  readonly community?: boolean;
  /** A fixed length, for results that can be compared between machines. By default it depends on this machine's speed. */
  readonly steps?: number;
}

export function registerQuickstart({ command, finish, context }: Registrar): void {
  command(
    'quickstart',
    'train a small model on six novels across four islands on this machine',
    '  heliotrope quickstart\n  heliotrope quickstart --compare',
  )
    .option('--sun', 'train in five simulated solar homes around the globe')
    .option('--community', 'start a community server, two simulated homes and a tenant, and train a paid job')
    .option(
      '--compare',
      'also train single-island and synchronous baselines, and compare their loss curves in the report',
    )
    .option(
      '--steps <n>',
      'steps to train; 400 is the full length (default: as many as fit in about three minutes)',
      whole(40, 100_000),
    )
    .action(async (options: QuickstartOptions) => finish(await quickstart(options, context())));
}

/** Trains the example model on six novels across four islands; with `compare`, two baselines of the same length too. */
export async function quickstart(options: QuickstartOptions, context: CommandContext): Promise<number> {
  const signal = stopSignal();
  const show = (folder: string): string => path.relative('', folder) || '.';
  const [variant, other] = (['sun', 'compare', 'community'] as const).filter((name) => options[name] === true);
  if (other !== undefined)
    throw new HelioError('HELIO-1006', `--${variant} and --${other} are both given.`, 'Give one of them.');
  if (variant === 'community') {
    const file = exampleWithSteps(COMMUNITY_JOB, options.steps ?? readExample(COMMUNITY_JOB).stop.steps);
    return communityQuickstart(file, context, signal);
  }
  const main = options.sun === true ? 'quickstart-sun.yaml' : 'quickstart.yaml';
  const steps = options.steps ?? (await stepsForThisMachine(readExample(main), options));
  const homes = options.sun === true ? { homes: example('homes.yaml') } : {};
  const { summary, folder } = await trainLocally(
    exampleWithSteps(main, steps),
    { ...homes, device: 'cpu' },
    context,
    signal,
  );
  if (summary === undefined) return leftPaused(folder);
  const runs: Compared[] = [{ title: 'quickstart', summary, folder }];
  if (!context.json) printSummary(summary, show(folder), { environment: context.environment });
  for (const { file, title } of options.compare === true ? BASELINES : []) {
    if (signal.aborted || summary.status !== 'finished') break;
    tell(`\nBaseline: ${title}`);
    const other = await trainLocally(exampleWithSteps(file, steps), { device: 'cpu' }, context, signal);
    if (other.summary === undefined) return leftPaused(other.folder);
    runs.push({ title, summary: other.summary, folder: other.folder });
  }
  const baselines = runs.slice(1).map((run) => run.folder);
  if (baselines.length > 0)
    await tryOptionalOutput('the comparison report', tell, () => writeReport(folder, baselines));
  if (context.json)
    printJson(runs.length === 1 ? { ...summary, folder } : runs.map((r) => ({ title: r.title, ...r.summary })));
  else if (runs.length > 1) printComparison(runs, show(folder));
  return exitStatusOf(summary);
}

interface Example {
  readonly data: string;
  readonly islands: number;
  readonly stop: { readonly steps: number };
}

const example = (file: string): string => path.join(PACKAGE_FOLDER, 'examples', file);
const readExample = (file: string): Example => parse(readFileSync(example(file), 'utf8')) as Example;

/** The path of an example run file, or of a temporary copy of it with another length. */
export function exampleWithSteps(file: string, steps: number): string {
  const run = readExample(file);
  if (run.stop.steps === steps) return example(file);
  const copy = path.join(scratchFolder(tmpdir(), `heliotrope-${path.parse(file).name}`), file);
  writeFileAtomic(copy, stringify({ ...run, data: example(run.data), stop: { steps } }));
  return copy;
}

/** Times a few training steps, then chooses and prints the run's length. */
async function stepsForThisMachine({ islands, stop }: Example, { sun, compare }: QuickstartOptions): Promise<number> {
  requireProvider('cpu');
  const cores = availableParallelism();
  const threads = sun === true ? 1 : Math.max(1, Math.floor(cores / islands));
  const tokensPerS = await measureMachine(threads);
  const stepS = secondsPerStep({ cores, tokensPerS }, sun === true ? HOMES_TRAINING : islands);
  const steps = stepsThatFit(stepS, stop.steps);
  const time = roughly(steps * stepS * (compare === true ? COMPARE_TIME_FACTOR : 1));
  const full = steps < stop.steps ? `; --steps ${stop.steps} trains the full length` : '';
  tell(
    `training ${steps} steps per island${compare === true ? ' three times' : ''}: about ${time} on this machine's ${count(cores, 'core')}${full}`,
  );
  return steps;
}

function printComparison(runs: readonly Compared[], folder: string): void {
  print('\nComparison:');
  for (const { title, summary } of runs) {
    const { validationLoss: loss, tokens } = summary;
    print(
      `  ${title.padEnd(28)}validation loss ${loss.after?.toFixed(4)}  perplexity ${qualityOf(summary).second?.after}  ${runStepsText(summary)}  ${count(tokens, 'token')}`,
    );
  }
  print(`  curves: ${path.join(folder, 'report.html')}`);
}
