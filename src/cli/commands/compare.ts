import { realpathSync } from 'node:fs';
import path from 'node:path';
import { summaryProgressOf } from '../../api/schemas/progress.ts';
import { movePaths } from '../../coordinator/config/job-paths.ts';
import { differences, incomparableIn, settingsOf } from '../../coordinator/config/run-differences.ts';
import { storedJobOf, writeRunFile } from '../../coordinator/config/run-file.ts';
import type { Summary } from '../../coordinator/report/summary.ts';
import { simulationOf } from '../../coordinator/run-folder/folder-simulation.ts';
import { readPreparationFile } from '../../coordinator/run-folder/preparation-file.ts';
import { findRun, isRunFolder } from '../../coordinator/run-folder/run-folder.ts';
import { HelioError } from '../../util/errors.ts';
import { duration, integer, watthours } from '../../util/format.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { portablePath } from '../../util/platform/files.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson } from '../common/context.ts';
import { outcomeOf } from '../common/run-outcome.ts';

type Row = readonly [label: string, ...cells: (string | null | undefined)[]];

const MAX_CELL_CHARS = 200;
const CHECKSUM_CHARS = 12;

/** Prints the settings in which runs differ, and their results, side by side. */
export async function compareRuns(names: readonly string[], context: CommandContext): Promise<number> {
  const runs = names.map((name) => readRun(name, context));
  const recorded = runs.map((run) => run.settings);
  const hasOtherBase = differences(recorded).some(({ name }) => name === 'model.base');
  // A checksum that only some runs have says nothing. Another base implies another config.json.
  const isCompared = ([key]: readonly [string, string]): boolean =>
    key !== 'name' &&
    !(key.endsWith('Sha256') && recorded.some((each) => !each.has(key))) &&
    !(hasOtherBase && /^model\.(config\.|baseSha256)/.test(key));
  const settings = recorded.map((each) => new Map([...each].filter(isCompared)));
  const differing = differences(settings);
  const incomparable = incomparableIn(settings) ?? null;
  if (context.json) {
    printJson({ runs: runs.map(({ settings: _, ...run }) => run), differences: differing, incomparable });
    return 0;
  }
  const figures = runs.map(({ summary }) => new Map(summary === null ? [] : figuresOf(summary)));
  const labels = new Set(figures.flatMap((each) => [...each].flatMap(([label, text]) => (text ? [label] : []))));
  const header = runs.map(({ name }) => name);
  const lines = aligned([
    ...(differing.length === 0 ? [] : [['Settings that differ', ...header] as const]),
    ...differing.map(({ name, values }): Row => [`  ${name}`, ...values]),
    ['Results', ...header],
    ['  status', ...runs.map(({ status, simulation }) => (simulation ? `${status}, ${simulation.label}` : status))],
    ...[...labels].map((label): Row => [`  ${label}`, ...figures.map((each) => each.get(label))]),
  ]);
  if (differing.length === 0) print('The runs have the same settings.');
  for (const line of lines.toSpliced(differing.length && differing.length + 1, 0, '')) print(line);
  if (incomparable !== null) print(`\nThe losses are not comparable: these runs use different ${incomparable}.`);
  return 0;
}

function readRun(named: string, { runs }: CommandContext) {
  const folder = realpathSync(findRun(runs, named));
  if (!isRunFolder(folder))
    throw new HelioError('HELIO-1005', `${named} is a model without a run.`, 'Score it with `heliotrope eval`.');
  // A stored path starts at its run's folder.
  const job = movePaths(storedJobOf(folder), (file) => portablePath(path.relative('', path.resolve(folder, file))));
  const { status, isRunning, summary = null } = outcomeOf(folder);
  const simulation = simulationOf({ folder }) ?? null;
  const name = named === 'latest' ? path.basename(folder) : named;
  // Files may have been edited between two runs that name the same paths.
  const { trainingSha256, validationSha256 } = unlessDamaged(() => readPreparationFile(folder)) ?? {};
  const settings = new Map(settingsOf(writeRunFile(job)));
  const checksums = {
    'model.baseSha256': job.model.baseSha256,
    'data.trainingSha256': trainingSha256,
    'data.validationSha256': validationSha256,
  };
  for (const [key, checksum] of Object.entries(checksums))
    if (checksum !== undefined) settings.set(key, checksum.slice(0, CHECKSUM_CHARS));
  return { name, status: isRunning ? 'running' : status, simulation, summary, settings };
}

/** The summary of an earlier version, or from an archive, may lack any figure. */
function figuresOf(summary: Partial<Summary>): readonly (readonly [label: string, text: string | undefined])[] {
  const shown = (value: unknown, format = (figure: number) => figure.toFixed(4)): string | undefined =>
    typeof value === 'number' ? format(value) : undefined;
  const {
    islands = 1,
    checkpointStep,
    steps,
    work,
    tokens,
    validationLoss,
    accuracy,
    rl,
    tasks = [],
    best,
    wallS,
    energyWh,
    energyQuality,
  } = summary;
  return [
    [
      'steps',
      shown(
        steps === undefined ? undefined : summaryProgressOf({ islands, steps, checkpointStep, work }).steps,
        integer,
      ),
    ],
    ['tokens or examples', shown(work?.tokens ?? tokens, integer)],
    ['validation loss before', shown(validationLoss?.before)],
    ['validation loss after', shown(validationLoss?.after)],
    ['best step', shown(best?.step, integer)],
    ['accuracy', shown(accuracy?.after, (share) => `${(100 * share).toFixed(1)} %`)],
    ['held-out reward', shown(rl?.heldOutReward.after)],
    ...tasks.map(({ task, metric, after }) => [`${task} ${metric}`, shown(after)] as const),
    ['time', shown(wallS, duration)],
    ['energy', shown(energyWh, (wh) => [watthours(wh), energyQuality ?? []].flat().join(', '))],
  ];
}

function aligned(rows: readonly Row[]): readonly string[] {
  const cells = rows.map((row) => row.map((cell) => sanitized(cell ?? '–', MAX_CELL_CHARS)));
  const widths = cells[0]!.map((_, column) => Math.max(...cells.map((row) => row[column]!.length)));
  return cells.map((row) =>
    row
      .map((cell, column) => cell.padEnd(widths[column]!))
      .join('   ')
      .trimEnd(),
  );
}
