import { eventsOf } from '../../coordinator/run/views/events.ts';
import { sitesOf } from '../../coordinator/run/views/islands.ts';
import type { Runs } from '../../coordinator/run/views/run-source.ts';
import { collectResponses } from '../../coordinator/run/views/write-report.ts';
import { maySee, maySeeQuality, type Visitor } from '../auth/visitor.ts';
import { inferenceOf } from '../inference/run-model.ts';

const MAX_EVENTS = 500;

/**
 * The API responses with which an open page shows a run after its host has exited: those of the run's report, and its
 * newest events. @returns a function that limits them to what a visitor may see
 */
export async function finalResponses(
  runs: Runs,
  run: string,
): Promise<((visitor: Visitor) => Readonly<Record<string, unknown>>) | undefined> {
  const source = await runs.find(run);
  if (source === undefined) return undefined;
  const at = `/v1/runs/${encodeURIComponent(run)}`;
  const newest = await eventsOf(source, { most: MAX_EVENTS });
  const older =
    newest.fromS === null
      ? []
      : (await eventsOf(source, { most: MAX_EVENTS, routine: false, before: newest.fromS })).events;
  const answers: Record<string, unknown> = {
    [`${at}/inference`]: await inferenceOf(source),
    [`${at}/events`]: { fromS: null, toS: newest.toS, events: [...newest.events, ...older] },
  };
  await collectResponses(source, answers);
  const lines = await runs.list();
  return (visitor) => ({
    ...answers,
    '/v1/runs': lines.filter((line) => maySee(visitor, line.run)),
    [`${at}/sites`]: sitesOf(source, (island) => maySeeQuality(visitor, island)),
    [`${at}/rental`]: visitor.role === 'operator' ? answers[`${at}/rental`] : null,
  });
}
