/** The parts that the short and the full summary share, so that they cannot disagree. */

import { statSync } from 'node:fs';
import path from 'node:path';
import { simulationIn } from '../../api/schemas/simulation-label.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { watthours } from '../../util/format.ts';
import { runArgument } from '../../util/run-argument.ts';
import { emissionsText, summaryEmissions } from './energy-text.ts';
import type { Summary } from './summary.ts';

/** How the run file says that the summary's samples were generated. */
export type SampleSettings = Pick<Job['sample'], 'prompt' | 'chat'>;

/** Such as "0.192 Wh, 0.0912 gCO2e (location-based), assumed". */
export function energyLine(s: Summary): string {
  // If a run in simulated homes was resumed without them, its energy figures are this machine's real ones.
  const quality = s.homes !== undefined || simulationIn(s)?.kind === 'world' ? 'simulated' : s.energyQuality;
  return `${watthours(s.energyWh)}, ${emissionsText(summaryEmissions(s))}${quality === undefined ? '' : `, ${quality}`}`;
}

/** The traffic per island without the initial download, which data-parallel training needs too. */
export const trainingBytesOf = ({ bytesPerIsland, bytesPerIslandInitial = 0 }: Summary): number =>
  Math.max(0, bytesPerIsland - bytesPerIslandInitial);

/** The path of the run's report, if it was written. */
export function reportIn(folder: string): string | undefined {
  const report = path.join(folder, 'report.html');
  return statSync(report, { throwIfNoEntry: false })?.isFile() === true ? report : undefined;
}

type Step = readonly [label: string, text: string];

/** Suggested commands for the saved model, the most useful first. */
export function nextSteps(s: Summary, folder: string, sample: SampleSettings | undefined): readonly Step[] {
  // The next step after a divergence is its remedy, which the summary gives as a warning.
  if (s.simulated !== undefined || s.diverged !== undefined) return [];
  if (s.personal !== undefined) return [['last layer', 'is untrained: each island has its own, and a complete model']];
  const run = runArgument(folder);
  const sharing: readonly Step[] = s.privateData === true ? [['to share it', `heliotrope runs share ${run}`]] : [];
  if (s.external !== undefined) return [['try it', `heliotrope export ${run}`], ...sharing];
  if (s.perplexity === null && s.dpo === undefined)
    return [
      // A federation's held-out data stays at its sites.
      ['try it', `heliotrope eval ${run}${s.privateData === true ? ' --data YOUR_DATA' : ''}`],
      ['use it', `heliotrope predict ${run} --data NEW_DATA`],
      ...sharing,
    ];
  if (sample?.chat !== true) return [['try it', `heliotrope sample ${run}`], ...sharing];
  return [['try it', `heliotrope chat ${run}`], ['OpenAI clients', `heliotrope chat ${run} --serve`], ...sharing];
}
