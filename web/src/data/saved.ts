import type { Events } from '../../../src/api/schemas/history.ts';
import type { IslandView } from '../../../src/api/schemas/islands.ts';
import { isRoutine } from '../../../src/api/schemas/routine-events.ts';
import { type IslandsQuery, islandPage } from '../../../src/coordinator/run/views/island-page.ts';
import type { Saved } from '../../../src/coordinator/run/views/write-report.ts';

/** A static report embeds the API responses in the page and has no host. */
const text = document.getElementById('saved')?.textContent;
export const saved = text === undefined || text === null ? undefined : (JSON.parse(text) as Saved);

/** The responses that the host sent before it exited, until a host answers again. */
export const afterExit: { responses?: Saved | undefined } = {};

/** @returns undefined if the report has no response for this path */
export function savedResponse({ answers }: Saved, path: string): unknown {
  const { pathname, searchParams } = new URL(path, 'http://report');
  const answer = Object.hasOwn(answers, path) ? answers[path] : answers[pathname];
  const query = Object.fromEntries(searchParams);
  if (pathname.endsWith('/events') && answer !== undefined) return matchingEvents(answer as Events, query);
  if (!pathname.endsWith('/islands') || answer === undefined) return answer;
  return islandPage(answer as readonly IslandView[], {
    search: query.search,
    status: query.status as IslandsQuery['status'],
    sort: (query.sort ?? 'island') as IslandsQuery['sort'],
    descending: query.descending === 'true',
    from: Number(query.from ?? 0),
    most: Number(query.most ?? 100),
  });
}

function matchingEvents(log: Events, { search = '', island, routine }: Readonly<Record<string, string>>): Events {
  const events = log.events.filter(
    (event) =>
      (routine !== 'false' || !isRoutine(event)) &&
      (island === undefined || event.island === island) &&
      `${event.island ?? ''} ${event.kind} ${event.sentence}`.toLowerCase().includes(search.toLowerCase()),
  );
  return { ...log, events };
}
