import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { writeWhole } from '../../util/files.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { readRental } from '../folder/rental-file.ts';
import { curveOf, energyCurveOf } from './curve.ts';
import { openEndedRun } from './ended-run.ts';
import { placesOf } from './islands.ts';
import { builtPages } from './pages-folder.ts';
import { replayOf } from './replay.ts';
import { lineOf, runOf } from './run.ts';
import type { RunSource } from './run-source.ts';
import { sitesOf } from './sites.ts';
import { timelineOf } from './timeline.ts';
import { withHomes } from './with-homes.ts';

/**
 * `report.html`: the pages of the dashboard in one file, with all that they would ask a host. Somebody who has nothing but that file sees the run as it was seen.
 */

/** What stands in such a page, for `web/src/data/saved.ts`. */
export interface Saved {
  /** The page that it opens with. */
  readonly start: string;
  /** By path, some with their query. */
  readonly answers: Readonly<Record<string, unknown>>;
}

/** Islands that have a page of their own in it, and that are listed. */
const MOST_PAGES = 64;
const MOST_LISTED = 1_000;
const PLACE = '<!--saved-->';

/** @param beside other runs, which it is compared with */
export async function writeReport(folder: string, beside: readonly string[] = []): Promise<void> {
  const file = path.join(await builtPages(PACKAGE_FOLDER), 'report.html');
  // Only a clone whose pages do not build has none.
  if (!existsSync(file)) return;
  const answers: Record<string, unknown> = {};
  const lines = [];
  for (const each of [folder, ...beside]) {
    // Whoever has ended a run still holds its lock while the report is written.
    const run = await openEndedRun(each, false);
    try {
      const whole = withHomes(run);
      await answer(whole, answers);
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
  writeWhole(
    path.join(folder, 'report.html'),
    page.replace(PLACE, () => `<script type="application/json" id="saved">${saved}</script>`),
  );
}

async function answer(source: RunSource, answers: Record<string, unknown>): Promise<void> {
  const keep = (part: string, value: unknown): void => {
    answers[`/v1/runs/${encodeURIComponent(source.run)}${part}`] = value;
  };
  const islands = source.islands();
  keep('', await runOf(source, () => false));
  keep('/curve', await curveOf(source, 1_000));
  keep('/energy', await energyCurveOf(source, 300));
  keep('/timeline', await timelineOf(source, { from: 0, most: 24 }));
  // The files lie beside the report.
  keep(
    '/checkpoints',
    (await source.checkpoints()).map((checkpoint) => ({ ...checkpoint, formats: [] })),
  );
  keep('/rental', readRental(source.folder));
  keep('/places', placesOf(source));
  keep('/replay', await replayOf(source));
  keep(
    '/sites',
    sitesOf(source, () => true),
  );
  keep('/islands', islands.slice(0, MOST_LISTED));
  keep('/file', readFileSync(path.join(source.folder, 'run.yaml'), 'utf8'));
  for (const island of islands.slice(0, MOST_PAGES)) {
    const { island: name } = island;
    const home = (await source.home(name)) ?? { day: [], forecast: null, mode: null };
    keep(`/islands/${encodeURIComponent(name)}`, { ...island, ...home, may: [] });
    keep(
      `/timeline?island=${encodeURIComponent(name)}&most=1`,
      await timelineOf(source, { island: name, from: 0, most: 1 }),
    );
  }
}
