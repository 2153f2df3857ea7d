import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../../../util/files.ts';
import { PACKAGE_FOLDER } from '../../../util/package.ts';
import { rlViewOf } from '../../rl/view.ts';
import { readRental } from '../../run-folder/rental-file.ts';
import { runVerificationOf } from '../market/verification-summary.ts';
import { curveOf, energyCurveOf } from './curve.ts';
import { openEndedRun } from './ended-run.ts';
import { placesOf, replayOf, sitesOf } from './islands.ts';
import { lineOf, runOf } from './overview.ts';
import { builtPages } from './pages-folder.ts';
import { runQualityOf } from './quality.ts';
import type { RunSource } from './run-source.ts';
import { timelineOf } from './timeline.ts';
import { withHomes } from './with-homes.ts';

/** Writes `report.html`: the dashboard as one offline file, with the API responses that it needs embedded. */

/** The data embedded in the report, read by the dashboard's offline data source. */
export interface Saved {
  readonly start: string;
  /** API responses by path, some including the query string. */
  readonly answers: Readonly<Record<string, unknown>>;
}

/** Maximum numbers of islands with their own page, and in the list. */
const MAX_ISLAND_PAGES = 64;
const MAX_LISTED = 1_000;
const PLACEHOLDER = '<!--saved-->';

/** @param beside other runs to compare with */
export async function writeReport(folder: string, beside: readonly string[] = []): Promise<void> {
  const file = path.join(await builtPages(PACKAGE_FOLDER), 'report.html');
  // Missing only in a clone whose dashboard fails to build.
  if (!existsSync(file)) return;
  const answers: Record<string, unknown> = {};
  const lines = [];
  for (const each of [folder, ...beside]) {
    // The caller still holds the run's lock, so the run must not be treated as hosted elsewhere.
    const run = await openEndedRun(each, false);
    try {
      const whole = withHomes(run);
      await collectResponses(whole, answers);
      lines.push(await lineOf(whole));
    } finally {
      await run.close();
    }
  }
  answers['/v1/runs'] = lines;
  const names = lines.map(({ run }) => encodeURIComponent(run));
  const start = beside.length === 0 ? `/runs/${names[0]}` : `/compare?runs=${names.join(',')}`;
  const saved = JSON.stringify({ start, answers } satisfies Saved).replaceAll('<', '\\u003c');
  const page = readFileSync(file, 'utf8');
  writeFileAtomic(
    path.join(folder, 'report.html'),
    page.replace(PLACEHOLDER, () => `<script type="application/json" id="saved">${saved}</script>`),
  );
}

/** Adds the API responses that a run's pages need to `answers`, by path. */
export async function collectResponses(source: RunSource, answers: Record<string, unknown>): Promise<void> {
  const keep = (part: string, value: unknown): void => {
    answers[`/v1/runs/${encodeURIComponent(source.run)}${part}`] = value;
  };
  const islands = source.islands();
  keep('', await runOf(source, () => false));
  keep('/curve', await curveOf(source, 1_000));
  keep('/energy', await energyCurveOf(source, 300));
  keep('/timeline', await timelineOf(source, { from: 0, most: 24 }));
  // No download links: the model files are next to the report.
  keep(
    '/checkpoints',
    (await source.checkpoints()).map((checkpoint) => ({ ...checkpoint, formats: [] })),
  );
  keep('/quality', await runQualityOf(source));
  keep('/rl', await rlViewOf(source));
  keep('/rental', readRental(source.folder));
  keep('/verification', runVerificationOf(source));
  keep('/places', placesOf(source));
  keep('/replay', await replayOf(source));
  keep(
    '/sites',
    sitesOf(source, () => true),
  );
  keep('/islands', islands.slice(0, MAX_LISTED));
  keep('/file', readFileSync(path.join(source.folder, 'run.yaml'), 'utf8'));
  for (const island of islands.slice(0, MAX_ISLAND_PAGES)) {
    const { island: name } = island;
    const home = (await source.home(name)) ?? { day: [], forecast: null, mode: null };
    keep(`/islands/${encodeURIComponent(name)}`, { ...island, ...home, may: [] });
    keep(
      `/timeline?island=${encodeURIComponent(name)}&most=1`,
      await timelineOf(source, { island: name, from: 0, most: 1 }),
    );
  }
}
