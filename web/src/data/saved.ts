import type { IslandView } from '../../../src/report/api/islands.ts';
import { type IslandsQuery, islandPage } from '../../../src/run/views/island-page.ts';
import type { Saved } from '../../../src/run/views/write-report.ts';

/** A static report embeds the API responses in the page and has no host. */
const text = document.getElementById('saved')?.textContent;
export const saved = text === undefined || text === null ? undefined : (JSON.parse(text) as Saved);

/** @returns undefined if the report has no response for this path */
export function savedResponse({ answers }: Saved, path: string): unknown {
  const { pathname, searchParams } = new URL(path, 'http://report');
  const answer = Object.hasOwn(answers, path) ? answers[path] : answers[pathname];
  if (!pathname.endsWith('/islands') || answer === undefined) return answer;
  const query = Object.fromEntries(searchParams);
  return islandPage(answer as readonly IslandView[], {
    search: query.search,
    status: query.status as IslandsQuery['status'],
    sort: (query.sort ?? 'island') as IslandsQuery['sort'],
    descending: query.descending === 'true',
    from: Number(query.from ?? 0),
    most: Number(query.most ?? 100),
  });
}
