import type { HostedJob } from '../../../../src/api/schemas/community.ts';
import { duration, roughly } from '../../../../src/util/format.ts';
import { asSentence, dateOf, upcomingTime } from '../../data/text.ts';

export const jobPath = (id: string, ...more: readonly string[]): string =>
  ['/v1/jobs', encodeURIComponent(id), ...more].join('/');

export const HEADLINES: Readonly<Record<HostedJob['state'], string>> = {
  validating: 'is being checked',
  queued: 'is in the queue',
  running: 'is training',
  waiting: 'is waiting',
  ending: 'is saving its model',
  succeeded: 'has finished',
  stopped: 'stopped early',
  cancelled: 'was cancelled',
  failed: 'has failed',
};

/** Why the job is in its state, and when it expects to continue. Empty if the state says it all. */
export function reasonOf(job: Pick<HostedJob, 'state' | 'status'>, nowMs = Date.now()): string {
  const { next } = job.status;
  // The first sentence about a successful job only repeats its state. A second one is a warning.
  if (next === null || (job.state === 'succeeded' && !next.what.includes('. '))) return '';
  const inS = (next.atS ?? 0) - nowMs / 1_000;
  if (inS <= 0 || (job.state !== 'queued' && job.state !== 'waiting')) return asSentence(next.what);
  const verb = job.state === 'queued' ? 'start' : 'continue';
  return `${asSentence(next.what)} Expected to ${verb} in about ${roughly(inS)} (${upcomingTime(next.atS!, nowMs)}, your time).`;
}

/** When the job has ended or expects to, as one of its figures. */
export function finishFigure(
  { createdAtS, endedAtS, endsAtS, deadlineS }: Pick<HostedJob, 'createdAtS' | 'endedAtS' | 'endsAtS' | 'deadlineS'>,
  nowMs = Date.now(),
): { readonly name: string; readonly value: string; readonly note: string } {
  if (endedAtS !== null)
    return {
      name: 'Total time',
      value: duration(Math.max(0, endedAtS - createdAtS)),
      note: `ended ${dateOf(endedAtS)}`,
    };
  if (endsAtS === null) return { name: 'Time left', value: '–', note: 'not known yet' };
  const leftS = endsAtS - nowMs / 1_000;
  return {
    name: 'Time left',
    value: leftS < 60 ? '< 1 min' : roughly(leftS),
    note: `finishes at about ${upcomingTime(Math.max(endsAtS, nowMs / 1_000), nowMs)}${endsAtS > deadlineS ? ', after the deadline' : ''}`,
  };
}
