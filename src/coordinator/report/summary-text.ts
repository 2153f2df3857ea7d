/** The full summary of a run, which `--verbose` prints. `short-summary.ts` has the default one. */

import path from 'node:path';
import pc from 'picocolors';
import { summaryStepScale } from '../../api/schemas/progress.ts';
import { splitSample } from '../../api/schemas/sample-text.ts';
import { simulationIn, simulationNotice } from '../../api/schemas/simulation-label.ts';
import { usageText } from '../../api/schemas/source-text.ts';
import type { Work } from '../../api/schemas/work.ts';
import { coverageText, runStepsText, shortfallText, workText } from '../../api/schemas/work-text.ts';
import type { HomeTotals } from '../../api/simulate/homes/home-records.ts';
import { epsilonText } from '../../exchange/privacy/ledger/totals.ts';
import { metricFacts } from '../../ml/metrics/text.ts';
import {
  bytes,
  compact,
  count,
  duration,
  gramsCO2e,
  integer,
  lossFigure,
  percent,
  watthours,
} from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { energyAccountingLines } from './energy-text.ts';
import {
  divergenceLines,
  headlineOf,
  measurerOf,
  overfittingNotice,
  qualityOf,
  rollbackLines,
  suspensionLines,
} from './model-quality.ts';
import { answerLines } from './question-text.ts';
import { rlResultOf } from './rl-text.ts';
import { ENDLESS_WARNING, mergeText } from './saved-model-text.ts';
import { siteLines } from './site-text.ts';
import type { Summary } from './summary.ts';
import { energyLine, nextSteps, reportIn, type SampleSettings, trainingBytesOf } from './summary-parts.ts';
import { scoreText, taskSetupText } from './task-text.ts';

export function reportLines(s: Summary, folder: string, colorful: boolean, sample?: SampleSettings): readonly string[] {
  const { bold, dim, green, yellow } = pc.createColors(colorful);
  const isShared = s.islands > 1;
  const perIsland = (total: number): string => duration(total / Math.max(1, s.islands));
  const fact = (name: string, text: string): string => `  ${dim(name.padEnd(18))}${text}`;
  const change = (before: string, after: string): string => `${before} → ${bold(after)}`;
  const loss = (value: number | null): string => (value == null ? '–' : lossFigure(value, 4));
  // A run of `heliotrope simulate` counts tokens but has no loss and no model.
  const hasModel = s.simulated === undefined;
  const { unit, second } = hasModel ? qualityOf(s) : { unit: 'tokens', second: null };
  // Only records with prompts have an ending, and their prompts are not counted.
  const counted = s.samples?.ending !== undefined && unit === 'tokens' ? 'target tokens' : unit;
  const headline = headlineOf(s);
  const rl = s.rl && rlResultOf(s.rl, s.steps);
  const risen = overfittingNotice(s);
  const simulation = simulationIn(s);
  const report = reportIn(folder);
  const samples = s.samples && splitSample(s.samples, s.samples.prompt ?? sample?.prompt);
  if (s.answer !== undefined)
    return [
      '',
      `${bold(sanitized(`${s.name}: ${s.status}`))}${dim(` · ${duration(s.wallS)}`)}`,
      ...answerLines(s.answer).map((line) => (line === '' ? '' : `  ${sanitized(line)}`)),
      '',
      fact('files', `${path.join(folder, 'answer.json')}, answer.csv, report.html`),
    ];
  if (s.steps === 0)
    return [
      '',
      `${bold(sanitized(`${s.name}: ${s.status}`))}${dim(sanitized(`, ${s.reason}`))}`,
      fact(
        '',
        s.checkpointStep === undefined
          ? 'Nothing was trained.'
          : `The checkpoint has ${count(s.checkpointStep, 'step')}.`,
      ),
      fact('folder', `${folder}${path.sep}`),
    ];
  return [
    '',
    ...(s.work?.isShort === true ? [yellow(shortfallText(s.work))] : []),
    bold(sanitized(`${s.name}: ${s.status}`)) +
      dim(
        `${isShared ? ` · ${count(s.islands, 'island')}` : ''} · ${compact(s.parameters)} parameters · ${runStepsText(s)} · ${compact(s.work?.tokens ?? s.tokens)} ${counted} · ${duration(s.wallS)}`,
      ),
    ...(simulation === undefined ? [] : [simulationNotice(simulation)]),
    ...[...suspensionLines(s), ...rollbackLines(s), ...divergenceLines(s)].map((line) =>
      sanitized(line, MAX_QUOTED_CHARS),
    ),
    '',
    ...(rl === undefined
      ? []
      : [fact('held-out reward', `${change(rl.before, rl.after)} ${rl.of}`), fact('rollouts', rl.rollouts)]),
    ...when(
      hasModel && rl === undefined,
      fact(
        headline.name,
        `${headline.name === 'training loss' ? bold(loss(headline.after)) : change(loss(headline.before), loss(headline.after))} ${headline.of}`,
      ),
    ),
    ...initialLossLines(s).map((line) => fact('', line)),
    ...(risen === null ? [] : [fact('', risen)]),
    ...(second === null || rl !== undefined || headline.name === 'training loss'
      ? []
      : [fact(second.name, change(second.before, second.after))]),
    ...(s.sources ?? []).map((source, i) => {
      const { before, after } = source.validationLoss;
      const losses = (before ?? after) === null ? '' : `loss ${change(loss(before), loss(after))}; `;
      return fact(i === 0 ? 'sources' : '', `${sanitized(source.name)}: ${losses}${usageText(source)}`);
    }),
    ...(s.adapterMerge === undefined ? [] : [fact('saved model', mergeText(s.adapterMerge))]),
    ...(measurerOf(s) === undefined ? [] : [fact('measured by', measurerOf(s)!)]),
    ...(s.lossNotice === undefined ? [] : [fact('note', sanitized(s.lossNotice, MAX_QUOTED_CHARS))]),
    ...(s.sitesWarning === undefined ? [] : [fact('warning', sanitized(s.sitesWarning, MAX_QUOTED_CHARS))]),
    ...(s.metrics === undefined ? [] : metricFacts(s.metrics)).map(([label, text]) => fact(label, text)),
    ...(s.metricsNotice === undefined ? [] : [fact('warning', sanitized(s.metricsNotice))]),
    ...(s.tasks ?? []).map((score, i) =>
      fact(
        i === 0 ? 'task scores' : '',
        `${sanitized(`${score.task} ${score.metric}`)} ${change(scoreText(score.before), scoreText(score.after))} ${dim(`(${taskSetupText(score)})`)}`,
      ),
    ),
    ...siteLines(s.islandDetails.flatMap(({ island, measured }) => (measured ? [{ island, ...measured }] : []))).map(
      (line, i) => fact(i === 0 ? 'at each site' : '', line),
    ),
    ...(s.work === undefined ? [] : workFacts(s.work)).map(([label, text]) => fact(label, text)),
    ...(s.checkpointStep === undefined
      ? []
      : [fact('checkpoint', `a resume continues from step ${integer(summaryStepScale(s)(s.checkpointStep))}`)]),
    ...(s.skippedSteps === 0
      ? []
      : [fact('skipped', `${integer(s.skippedSteps)} steps whose gradient was not finite; see docs/guides/models.md`)]),
    ...(s.examplePrivacy === undefined
      ? []
      : [
          fact(
            'privacy',
            `ε ${bold(epsilonText(s.examplePrivacy.epsilon))} at δ ${s.examplePrivacy.delta} for each training example`,
          ),
        ]),
    ...(s.privacy === undefined
      ? []
      : [
          fact(
            'privacy',
            `ε ${bold(epsilonText(s.privacy.epsilon))} at δ ${s.privacy.delta} for each island's whole data set, after ${count(s.privacy.sums, 'sum')}`,
          ),
        ]),
    ...(s.privacyNotes ?? []).map((note) => fact('', note)),
    ...when(isShared, fact('exchanged', trafficText(s))),
    fact(
      isShared ? 'time per island' : 'time',
      `${bold(percent(s.computeShare))} computing: ${perIsland(s.computeS)} computing, ${perIsland(s.waitS + (isShared ? 0 : s.exchangeS))} waiting,${isShared ? ` ${perIsland(s.exchangeS)} exchanging,` : ''} ${perIsland(s.evaluateS)} validating`,
    ),
    fact('energy', energyLine(s)),
    fact('', dim(sanitized(s.energyMethod))),
    ...(s.energy === undefined ? [] : energyAccountingLines(s.energy).map((line) => fact('', line))),
    ...(s.homes ?? []).map((home, i) => fact(i === 0 ? 'simulated homes' : '', homeLine(home))),
    ...(samples === null
      ? []
      : [
          '',
          ...when(samples.prompt !== '', fact('prompt', quote(samples.prompt))),
          fact('before', quote(samples.before)),
          fact('after', green(quote(samples.after))),
          ...(s.samples?.expected === undefined ? [] : [fact('expected', quote(s.samples.expected))]),
        ]),
    ...when(s.samples?.ending === 'cut', fact('', dim('The sample is cut at sample.tokens.'))),
    ...when(s.samples?.ending === 'endless', fact('warning', yellow(ENDLESS_WARNING))),
    '',
    fact(hasModel ? 'model, report' : 'folder', `${folder}${path.sep}`),
    ...(report === undefined ? [] : [fact('open the report', report)]),
    ...nextSteps(s, folder, sample).map(([label, text]) => fact(label, text)),
    ...when(hasModel && s.privateData === true, fact('', "The run folder has each site's scores.")),
  ];
}

/** Explains an initial loss that differs from the one that the run printed at step 0. */
function initialLossLines({ validationLoss: { before, onIslands } }: Summary): readonly string[] {
  const printed = onIslands?.before?.toFixed(4);
  return printed === undefined || printed === before?.toFixed(4)
    ? []
    : [
        `the initial loss is that of the original base; training had measured ${printed} at step 0, on its quantized copy`,
      ];
}

/** The figures of the report's chart. Summaries of earlier versions do not tell the initial download apart. */
function trafficText(s: Summary): string {
  const { bytesPerIslandInitial: initial, bytesPerIslandDataParallel: usual } = s;
  const ratio = usual / Math.max(1, trainingBytesOf(s));
  const download =
    initial === undefined
      ? ', including the initial download'
      : initial === 0
        ? ''
        : `, after an initial download of ${bytes(initial)}`;
  return `${bytes(trainingBytesOf(s))} per island${s.islands > 1 ? ' on average' : ''}${download}; per-step data-parallel in float32: ${bytes(usual)}${ratio < 2 ? '' : ` (${ratio.toFixed(0)}× more)`}`;
}

const MAX_ISLAND_LINES = 8;

function workFacts(work: Work): readonly (readonly [label: string, text: string])[] {
  const coverage = coverageText(work);
  const shown = work.islands.length > 1 ? work.islands.slice(0, MAX_ISLAND_LINES) : [];
  const lines = [
    ...shown.map((own) => `${sanitized(own.island)}: ${workText(work, own)}`),
    ...when(work.islands.length > MAX_ISLAND_LINES, 'summary.json has the other islands'),
  ];
  return [
    ['trained', workText(work)],
    ...lines.map((line) => ['', line] as const),
    ...(coverage === null ? [] : [['coverage', coverage] as const]),
  ];
}

const when = (condition: boolean, line: string): readonly string[] => (condition ? [line] : []);

function homeLine({ home, trainedHours, hours, computeWh, counterfactualG }: HomeTotals): string {
  const { pv, battery, grid } = computeWh;
  const share = (wh: number): string => percent(wh / Math.max(1e-9, pv + battery + grid));
  const energy = watthours(pv + battery + grid);
  return `${home.padEnd(12)} trained ${trainedHours.toFixed(1)} of ${hours.toFixed(1)} h, ${energy}: sun ${share(pv)}, battery ${share(battery)}, grid ${share(grid)}; ${gramsCO2e(counterfactualG)} counterfactual`;
}

const quote = (text: string): string => `“${sanitized(text.trim(), MAX_QUOTED_CHARS).replace(/\s+/g, ' ')}”`;

const MAX_QUOTED_CHARS = 2_000;
