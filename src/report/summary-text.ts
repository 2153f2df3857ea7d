import { statSync } from 'node:fs';
import path from 'node:path';
import pc from 'picocolors';
import type { HomeTotals } from '../simulate/home-records.ts';
import { bytes, compact, count, duration, gramsCO2e, integer, percent, watthours } from '../util/format.ts';
import { sanitized } from '../util/terminal-text.ts';
import { bookLines } from './energy-text.ts';
import { headlineOf, qualityOf, risenSince } from './quality.ts';
import { answerLines } from './question-text.ts';
import type { Summary } from './records.ts';
import { simulationIn, simulationNotice } from './simulation.ts';
import { siteLines } from './site-text.ts';

/** The report at the end of a run, as lines for a terminal. */
export function reportLines(s: Summary, folder: string, colorful: boolean): readonly string[] {
  const { bold, dim, green } = pc.createColors(colorful);
  const ratio = s.bytesPerIslandDataParallel / Math.max(1, s.bytesPerIsland);
  const an = (total: number): string => duration(total / Math.max(1, s.islands));
  const fact = (name: string, text: string): string => `  ${dim(name.padEnd(18))}${text}`;
  const change = (before: string, after: string): string => `${before} → ${bold(after)}`;
  const loss = (value: number | null): string => value?.toFixed(4) ?? '–';
  // A run of `heliotrope simulate` counts tokens, and has neither a loss nor a model.
  const hasModel = s.simulated === undefined;
  const { unit, second } = hasModel ? qualityOf(s) : { unit: 'tokens', second: null };
  const headline = headlineOf(s);
  const risen = risenSince(s);
  const simulation = simulationIn(s);
  // A run of simulated homes that was resumed without them reports this machine's energy.
  const isEnergySimulated = s.homes !== undefined || simulation?.kind === 'world';
  const energyQuality = isEnergySimulated ? 'simulated' : s.energyQuality;
  const report = path.join(folder, 'report.html');
  if (s.answer !== undefined)
    return [
      '',
      `${bold(sanitized(`${s.name}: ${s.status}`))}${dim(` · ${duration(s.wallS)}`)}`,
      ...answerLines(s.answer).map((line) => (line === '' ? '' : `  ${sanitized(line)}`)),
      '',
      fact('as files', `${path.join(folder, 'answer.json')}, answer.csv, report.html`),
    ];
  if (s.steps === 0)
    return [
      '',
      `${bold(sanitized(`${s.name}: ${s.status}`))}${dim(sanitized(`, ${s.reason}`))}`,
      fact('', 'Nothing was trained.'),
      fact('folder', `${folder}${path.sep}`),
    ];
  return [
    '',
    bold(sanitized(`${s.name}: ${s.status}`)) +
      dim(
        ` · ${count(s.islands, 'island')} · ${compact(s.parameters)} parameters · ${integer(s.steps)} steps · ${compact(s.tokens)} ${unit} · ${duration(s.wallS)}`,
      ),
    ...(simulation === undefined ? [] : [simulationNotice(simulation)]),
    '',
    ...when(
      hasModel,
      fact(
        headline.name,
        `${headline.name === 'training loss' ? bold(loss(headline.after)) : change(loss(headline.before), loss(headline.after))} ${headline.of}`,
      ),
    ),
    ...(risen === null ? [] : [fact('', risen)]),
    ...(second === null ? [] : [fact(second.name, change(second.before, second.after))]),
    ...siteLines(s.islandDetails.flatMap(({ island, measured }) => (measured ? [{ island, ...measured }] : []))).map(
      (line, i) => fact(i === 0 ? 'at each site' : '', line),
    ),
    ...(s.skippedSteps === 0
      ? []
      : [fact('skipped', `${integer(s.skippedSteps)} steps whose gradient was not finite; see docs/models.md`)]),
    ...(s.examplePrivacy === undefined
      ? []
      : [
          fact(
            'privacy',
            `ε ${bold(s.examplePrivacy.epsilon.toFixed(2))} at δ ${s.examplePrivacy.delta} for each example of an island's data`,
          ),
        ]),
    ...(s.privacy === undefined
      ? []
      : [
          fact(
            'privacy',
            `ε ${bold(s.privacy.epsilon.toFixed(2))} at δ ${s.privacy.delta} for all data of an island, after ${count(s.privacy.sums, 'sum')}`,
          ),
        ]),
    fact(
      'exchanged',
      `${bold(bytes(s.bytesPerIsland))} an island; per-step data-parallel in float32: ${bytes(s.bytesPerIslandDataParallel)}${ratio < 2 ? '' : ` (${ratio.toFixed(0)}× more)`}`,
    ),
    fact(
      'an island’s time',
      `${bold(percent(s.computeShare))} computing: ${an(s.computeS)} computing, ${an(s.waitS)} waiting, ${an(s.exchangeS)} exchanging, ${an(s.evaluateS)} validating`,
    ),
    fact(
      'energy',
      `${bold(watthours(s.energyWh))}, ${gramsCO2e(s.gCO2e)}${energyQuality === undefined ? '' : `, ${energyQuality}`}`,
    ),
    fact('', dim(sanitized(s.energyMethod))),
    ...(s.energy === undefined ? [] : bookLines(s.energy).map((line) => fact('', line))),
    ...(s.homes ?? []).map((home, i) => fact(i === 0 ? 'simulated homes' : '', homeLine(home))),
    ...(s.samples === null
      ? []
      : ['', fact('before', quote(s.samples.before)), fact('after', green(quote(s.samples.after)))]),
    '',
    fact(hasModel ? 'model, report' : 'folder', `${folder}${path.sep}`),
    ...(statSync(report, { throwIfNoEntry: false })?.isFile() === true ? [fact('look at it', report)] : []),
    ...when(
      hasModel && s.privateData === true && s.personal === undefined,
      fact('to share it', `heliotrope runs share ${path.basename(folder)} (the run folder has each site's scores)`),
    ),
    ...when(
      hasModel,
      s.personal === undefined
        ? fact('try it', `heliotrope ${commandFor(s)} ${path.basename(folder)}${dataFor(s)}`)
        : fact(
            'its last layer',
            'is as it was at first: each island has trained one of its own, and has a whole model',
          ),
    ),
    ...when(
      hasModel && s.personal === undefined && commandFor(s) === 'eval',
      fact('use it', `heliotrope predict ${path.basename(folder)} --data NEW_DATA`),
    ),
  ];
}

const when = (condition: boolean, line: string): readonly string[] => (condition ? [line] : []);

/** What shows best what was trained. */
const commandFor = ({ external, perplexity }: Summary): string =>
  external !== undefined ? 'export' : perplexity === null ? 'eval' : 'sample';

/** The held-out data of a federation are at its sites. */
const dataFor = (s: Summary): string => (s.privateData === true && commandFor(s) === 'eval' ? ' --data YOUR_DATA' : '');

function homeLine({ home, trainedHours, hours, computeWh, counterfactualG }: HomeTotals): string {
  const { pv, battery, grid } = computeWh;
  const share = (wh: number): string => percent(wh / Math.max(1e-9, pv + battery + grid));
  const energy = watthours(pv + battery + grid);
  return `${home.padEnd(12)} trained ${trainedHours.toFixed(1)} of ${hours.toFixed(1)} h, ${energy}: sun ${share(pv)}, battery ${share(battery)}, grid ${share(grid)}; ${gramsCO2e(counterfactualG)} counterfactual`;
}

const quote = (text: string): string => `“${sanitized(text.trim(), MOST_QUOTED).replace(/\s+/g, ' ')}”`;

/** Of what a model wrote. */
const MOST_QUOTED = 2_000;
