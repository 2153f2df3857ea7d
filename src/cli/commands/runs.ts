import path from 'node:path';
import { summaryProgressOf } from '../../api/schemas/progress.ts';
import type { Summary } from '../../coordinator/report/summary.ts';
import { simulationOf } from '../../coordinator/run-folder/folder-simulation.ts';
import { latestRun, listRuns } from '../../coordinator/run-folder/run-folder.ts';
import type { ExportOptions as ArchiveOptions } from '../../ml/artifacts/archive/run-archive.ts';
import { bytes, duration, lossFigure } from '../../util/format.ts';
import { type CommandContext, print, printJson, type Registrar } from '../common/context.ts';
import { lazyModule } from '../common/lazy-module.ts';
import { outcomeOf } from '../common/run-outcome.ts';
import type { ImportOptions } from './archive.ts';
import { addHostCommands, addJobCommands } from './run.ts';
import type { ShareOptions } from './share.ts';

const { exportRun, importRun } = lazyModule(() => import('./archive.ts'));
const { compareRuns } = lazyModule(() => import('./compare.ts'));
const { runSecrets } = lazyModule(() => import('./run-secrets.ts'));
const { shareRun } = lazyModule(() => import('./share.ts'));

export function registerRuns(registrar: Registrar): void {
  const { command, finish, context } = registrar;
  const list = async ({ running }: { readonly running?: boolean }): Promise<void> =>
    finish(await runs(context(), running));
  const group = command(
    'runs',
    'list, compare, export and import the runs in the runs folder; submit and control the runs of a host',
    '  heliotrope runs --json\n  heliotrope runs compare my-run my-run-1\n  heliotrope runs export my-run\n  heliotrope runs import my-run.heliotrope.tar.gz\n  heliotrope runs submit my-run.yaml    # to `heliotrope serve` without a run file\n  heliotrope runs status\n  heliotrope runs stop my-run\n  heliotrope runs logs my-job --follow\n  heliotrope runs download my-job',
  ).action(list);
  group.commandsGroup('In the runs folder:');
  group
    .command('list')
    .description('list the runs in the runs folder (the default)')
    .option('--running', 'only those that are running')
    .action(list);
  group
    .command('compare <run> <others...>')
    .description('show the settings in which runs differ, and their results')
    .action(async (run: string, others: readonly string[]) => finish(await compareRuns([run, ...others], context())));
  group
    .command('export <run>')
    .description('write a run to one archive, to resume it on another machine')
    .option('--out <file>', 'file to write; default: NAME.heliotrope.tar.gz')
    .option('--with-keys', "include the host's secret keys, so that invitations stay valid; keep the file secret")
    .action(async (run: string, options: ArchiveOptions) => finish(await exportRun(run, options, context())));
  group
    .command('import <file>')
    .description('import a run from an archive')
    .option('--with-keys', "also import the host's keys from the archive; use only for your own runs")
    .action(async (file: string, options: ImportOptions) => finish(await importRun(file, options, context())));
  group
    .command('share <run>')
    .description('copy the trained model to a folder for sharing, without keys, logs or per-site scores')
    .option('--out <folder>', 'folder to create; default: NAME-result')
    .action(async (run: string, options: ShareOptions) => finish(await shareRun(run, options, context())));
  group
    .command('secrets <run>')
    .description("print the folder with a run's keys and token, after moving them out of an older run folder")
    .action(async (run: string) => finish(await runSecrets(run, context())));
  addHostCommands(group.commandsGroup('On a running host:'), registrar);
  addJobCommands(group.commandsGroup('On a community server, after `heliotrope login`:'), registrar);
}

export async function runs(context: CommandContext, onlyRunning = false): Promise<number> {
  const latest = latestRun(context.runs);
  const all = listRuns(context.runs).map((name) => {
    const outcome = outcomeOf(path.join(context.runs, name));
    const simulation = simulationOf({ folder: path.join(context.runs, name) }) ?? null;
    return { name, latest: name === latest, ...outcome, simulation };
  });
  const rows = all.filter(({ isRunning }) => isRunning || !onlyRunning);
  if (context.json) printJson(rows);
  else if (rows.length === 0 && onlyRunning) print('No run is running.');
  else if (rows.length === 0) print(`No runs in ${context.runs}. Train one: heliotrope train RUN.yaml`);
  else {
    const nameWidth = Math.max('run'.length, ...rows.map(({ name }) => name.length));
    const isDistributed = rows.some(({ summary }) => (summary?.islands ?? 1) > 1);
    const line = (mark: string, name: string, status: string, figures: Figures): string =>
      [
        `${mark} ${name.padEnd(nameWidth)}  ${status.padEnd(13)}`,
        figures.loss.padStart(8),
        isDistributed ? figures.islands.padStart(9) : '',
        figures.steps.padStart(8),
        isDistributed ? figures.exchanged.padStart(11) : '',
        figures.time.padStart(14),
      ].join('');
    print(line(' ', 'run', 'status', HEADINGS));
    for (const { name, latest: newest, status, isRunning, summary, simulation } of rows) {
      const label = simulation === null ? '' : `  ${simulation.label}`;
      print(line(newest ? '→' : ' ', name, isRunning ? 'running' : status, figuresOf(summary)) + label);
    }
  }
  return 0;
}

const HEADINGS = { loss: 'loss', islands: 'islands', steps: 'steps', exchanged: 'exchanged', time: 'time' };
type Figures = Readonly<typeof HEADINGS>;

function figuresOf(summary: Summary | undefined): Figures {
  if (summary === undefined) return { loss: '–', islands: '–', steps: '–', exchanged: '–', time: '–' };
  return {
    loss: summary.validationLoss.after == null ? '–' : lossFigure(summary.validationLoss.after, 4),
    islands: String(summary.islands),
    steps: String(summaryProgressOf(summary).steps),
    exchanged: bytes(summary.bytesPerIsland),
    time: duration(summary.wallS),
  };
}
