/** Builds the public view of a run field by field. It never copies an object of the private API. */

import type { PublicRun } from '../../api/schemas/public-run.ts';
import { splitSample } from '../../api/schemas/sample-text.ts';
import { energyBasisOf } from '../../coordinator/report/energy-text.ts';
import { publicBaseOf } from '../../coordinator/run/checkpoints/checkpoint-card.ts';
import { runProgressOf } from '../../coordinator/run/views/overview.ts';
import { reportedValidationsOf } from '../../coordinator/run/views/quality.ts';
import type { RunNow, RunSource } from '../../coordinator/run/views/run-source.ts';
import { simulationOf } from '../../coordinator/run-folder/folder-simulation.ts';
import { readSummary } from '../../coordinator/run-folder/summary-file.ts';
import { repoNameOf } from '../../data/hub/upload.ts';
import { emissionsOf } from '../../energy/accounting/emissions.ts';
import { qualityOfTotal } from '../../energy/figure.ts';
import type { PublicProfile } from '../../exchange/protocol/public-profile.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { unitOf } from '../../exchange/protocol/run-file/job.ts';
import type { HubSettings } from '../../exchange/protocol/run-file/publish.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';

export type PageSettings = NonNullable<NonNullable<Job['publish']>['page']>;

const MAX_POINTS = 300;
const MAX_ROLLBACKS = 10;

export async function publicViewOf(
  source: RunSource,
  page: PageSettings,
  hub: HubSettings | undefined,
  checkpoint: PublicRun['checkpoint'],
): Promise<PublicRun> {
  const { job } = source;
  const validations = await reportedValidationsOf(source);
  const rollbacks = await source.history.records({ kinds: ['rollback'], most: MAX_ROLLBACKS });
  const now = source.now();
  const { energy, work } = now;
  // The record of a rollback reaches the store a moment after the run has returned.
  const points = thinned(validations.filter(({ step }) => step <= now.runStep));
  const contributors = contributorsOf(work, source.publicProfiles?.() ?? new Map(), page.anonymous ?? []);
  const listedTokens = (work?.islands ?? []).reduce((sum, { tokens }) => sum + tokens, 0);
  const simulation = simulationOf(source) ?? null;
  const { tokens: _, ...progress } = runProgressOf(source, now);
  return {
    name: job.name,
    goal: page.goal ?? null,
    join: page.join ?? null,
    state: now.state,
    parameters: source.parameters || null,
    base: publicBaseOf(job) ?? null,
    runStep: now.runStep,
    steps: isEndless(job.stop.steps) ? null : job.stop.steps,
    progress,
    tokens: work?.tokens ?? null,
    done: doneShareOf(job, now),
    unit: unitOf(job),
    tokensPerS: now.tokensPerS,
    startedAtS: now.startedAtS,
    endsAtS: now.endsAtS,
    trainingIslands: now.islands.training,
    validationLoss: Number.isFinite(now.validationLoss) ? now.validationLoss : null,
    ...(now.isLossUnconfirmed && { isLossUnconfirmed: true }),
    curve: { step: points.map(({ step }) => step), loss: points.map(({ loss }) => Number(loss.toPrecision(6))) },
    rollbacks: rollbacks.flatMap(({ record }) =>
      record.kind === 'rollback' ? [{ fromStep: record.fromStep, toStep: record.toStep }] : [],
    ),
    energy: energy && {
      wh: energy.totalWh,
      ...emissionsOf(energy),
      solarWh: energy.computeWh.pv,
      quality: qualityOfTotal(energy.qualityWh),
    },
    ...(energy && simulation === null && { energyBasis: energyBasisOf(energy, job.energy) }),
    ...(page.checkpoints && now.state === 'finished' && sampleOf(source)),
    simulation,
    contributors,
    // Each island's count is rounded, so a remainder of a few tokens belongs to nobody.
    otherTokens:
      work === undefined || work.tokens - listedTokens <= work.islands.length ? 0 : work.tokens - listedTokens,
    offersCheckpoints: page.checkpoints,
    checkpoint,
    hubRepo: hub?.public === true ? (repoNameOf(hub.repo) ?? null) : null,
  };
}

const MAX_SAMPLE_CHARS = 1_000;

/** The default prompt quotes the run's data, which are not public. */
function sampleOf({ folder, job }: RunSource): Pick<PublicRun, 'sample'> {
  const samples = readSummary(folder)?.samples;
  if (samples == null) return {};
  const { prompt, after } = splitSample(samples, job.sample.prompt);
  return prompt === '' || after === '' ? {} : { sample: after.slice(0, MAX_SAMPLE_CHARS) };
}

function doneShareOf({ stop }: Job, { state, runStep, work }: RunNow): number | null {
  const shares = [
    ...(isEndless(stop.steps) ? [] : [runStep / stop.steps]),
    ...(stop.tokens === undefined || work === undefined ? [] : [work.tokens / stop.tokens]),
    ...(state === 'finished' ? [1] : []),
  ];
  return shares.length === 0 ? null : Math.min(1, Math.max(...shares));
}

/** Keeps the first and last point, and the highest loss of each stretch between them, so that no spike is hidden. */
function thinned<Point extends { readonly loss: number }>(points: readonly Point[]): readonly Point[] {
  if (points.length <= MAX_POINTS) return points;
  const stride = Math.ceil((points.length - 2) / (MAX_POINTS - 2));
  const kept = [points[0]!];
  for (let at = 1; at < points.length - 1; at += stride) {
    const stretch = points.slice(at, Math.min(at + stride, points.length - 1));
    kept.push(stretch.reduce((highest, point) => (point.loss > highest.loss ? point : highest)));
  }
  return [...kept, points.at(-1)!];
}

/** An operator copies a name from the page, which collapses spaces, or types it in another case. */
const folded = (name: string): string => name.normalize('NFKC').trim().replace(/\s+/g, ' ').toLowerCase();

export function contributorsOf(
  work: RunNow['work'],
  profiles: ReadonlyMap<string, PublicProfile>,
  anonymous: readonly string[],
): PublicRun['contributors'] {
  const contributors = new Map<string, PublicRun['contributors'][number]>();
  const hidden = new Set(anonymous.map(folded));
  for (const { island, tokens } of work?.islands ?? []) {
    const profile = profiles.get(island);
    const isShown = profile !== undefined && !hidden.has(island) && !hidden.has(folded(profile.name));
    const { name = null, region = null } = isShown ? profile : {};
    const key = name === null ? island : JSON.stringify([name, region]);
    contributors.set(key, { name, region, tokens: tokens + (contributors.get(key)?.tokens ?? 0) });
  }
  return [...contributors.values()].toSorted((a, b) => b.tokens - a.tokens);
}
