/** The output of the tenant's commands. Times are local. */

import type { Upload } from '../../api/client/types.ts';
import type { HostedJob, JobEvent, JobQuote, TenantAccount } from '../../api/schemas/community.ts';
import { holderText, INCOMPLETE_HOLDERS_TEXT, restrictionText } from '../../api/schemas/machine-text.ts';
import type { JobMachines } from '../../api/schemas/machines.ts';
import { jobProgressOf, jobStepsOf, progressText, stepScaleOf } from '../../api/schemas/progress.ts';
import {
  againstOneMachine,
  quotedWorkText,
  roundedCostRange,
  verificationText,
  waitingText,
} from '../../api/schemas/quote-text.ts';
import { coverageText, savedText, workText } from '../../api/schemas/work-text.ts';
import { emissionsText } from '../../coordinator/report/energy-text.ts';
import { workByMachine } from '../../coordinator/report/machine-work.ts';
import { type Emissions, shownEmissions } from '../../energy/accounting/emissions.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { abbreviatedList, bytes, count, gramsCO2e, integer, lossFigure, watthours } from '../../util/format.ts';
import { plain } from '../../util/terminal-text.ts';

/** Such as 2026-06-21 14:05. */
const timeText = (atS: number): string =>
  new Date(atS * 1000).toLocaleString('sv-SE', { dateStyle: 'short', timeStyle: 'short' });

const rows = (all: Readonly<Record<string, string | null>>): readonly string[] =>
  Object.entries(all).flatMap(([label, text]) => (text === null ? [] : [plain(`  ${label.padEnd(11)}${text}`)]));

function emissionsRow(
  { energyWh, energyQuality, gCO2e }: Pick<HostedJob, 'energyWh' | 'energyQuality' | 'gCO2e'>,
  emissions?: Emissions,
): string | null {
  if (energyWh === null) return null;
  const energy = `${watthours(energyWh)}${energyQuality === undefined ? '' : ` (${energyQuality})`}`;
  return `${emissions ? emissionsText(emissions) : gCO2e === null ? 'unknown' : gramsCO2e(gCO2e)}, from ${energy}`;
}

export function accountLines(account: TenantAccount, origin: string): readonly string[] {
  const { name, availableMicro, reservedMicro, usage, quotas, isSuspended } = account;
  return [
    plain(`Logged in to ${origin} as ${name}.${isSuspended ? ' The operator has suspended this account.' : ''}`),
    ...rows({
      credits:
        availableMicro === null
          ? 'none needed; jobs are free of charge'
          : `${formatCredits(availableMicro)} available, ${formatCredits(reservedMicro)} reserved`,
      storage: `${bytes(usage.storageBytes)} of ${bytes(quotas.storageBytes)}`,
      // A server of an earlier version has no such quota.
      ...(quotas.resultBytes !== undefined && {
        results: `${bytes(usage.resultBytes)} of ${bytes(quotas.resultBytes)}`,
      }),
      jobs: `${integer(usage.jobs)} of ${integer(quotas.jobs)}; up to ${integer(quotas.running)} run at a time`,
    }),
  ];
}

export function quoteLines(quote: JobQuote): readonly string[] {
  const { isFree, costMicro, suggestedBudget, startsAtS, endsAtS, jobsAhead, meetsDeadline } = quote;
  const range = roundedCostRange(quote)?.map(formatCredits).join(' to ');
  const likely = range === undefined ? '' : `, likely ${range}`;
  const cost =
    costMicro === null
      ? 'unknown'
      : `${formatCredits(costMicro)} credits${likely}; suggested budget ${suggestedBudget}`;
  const { gCO2e, emissionsMethod: method } = quote;
  const waiting = waitingText(quote);
  const ahead = jobsAhead === 0 ? '' : `, after ${count(jobsAhead, 'other job')}`;
  return [
    'Estimate, from the current offers:',
    ...rows({
      work: quotedWorkText(quote),
      cost: isFree ? 'free of charge' : cost,
      start: (startsAtS === null ? 'unknown' : timeText(startsAtS)) + ahead,
      finish:
        endsAtS === null ? 'unknown' : timeText(endsAtS) + (meetsDeadline === false ? ', after the deadline' : ''),
      emissions: emissionsRow(quote, method && gCO2e !== null ? { gCO2e, method } : undefined) ?? 'unknown',
    }),
    ...deadlineLines(quote),
    ...(waiting === undefined ? [] : [waiting]),
    ...(quote.verification === undefined ? [] : [plain(verificationText(quote.verification))]),
    ...quote.notices.map(plain),
  ];
}

function deadlineLines({ emissions }: JobQuote): readonly string[] {
  if (emissions === undefined || emissions.byDeadline.length === 0) return [];
  return [
    `By deadline, against ${gramsCO2e(emissions.oneMachineGCO2e)} for one machine that starts at once:`,
    ...emissions.byDeadline.map(({ deadlineS, islands, gCO2e }) =>
      `  ${timeText(deadlineS)}  ${count(islands, 'machine').padEnd(13)}${gramsCO2e(gCO2e).padEnd(14)}${againstOneMachine(emissions, gCO2e)}`.trimEnd(),
    ),
  ];
}

const jobProgressText = ({ step, steps, work, validationLoss }: HostedJob): string =>
  (steps === 0 ? 'not started' : progressText(jobProgressOf({ step, steps, work }))) +
  (validationLoss === null ? '' : `, validation loss ${lossFigure(validationLoss, 4)}`);

export const jobLine = (job: HostedJob): string =>
  plain(`${job.id}  ${job.name.padEnd(20)} ${job.state.padEnd(11)} ${jobProgressText(job)}`);

const machineLines = ({ work }: HostedJob): readonly string[] =>
  work === undefined
    ? []
    : workByMachine(work).flatMap((own) => rows({ '': `${own.machine}: ${workText(work, own)}` }));

export function jobLines(job: HostedJob): readonly string[] {
  const { id, name, state, status, error, budgetMicro, spentMicro, endsAtS, endedAtS, deadlineS, hasModel } = job;
  const isEnded = endedAtS !== null;
  return [
    plain(`${name} (${id}): ${state}`),
    ...(job.comparison ? [plain(job.comparison.text)] : []),
    ...rows({
      status: error === null ? (status.next?.what ?? null) : `${error.code} ${error.what} ${error.remedy}`,
      progress: jobProgressText(job),
      trained: job.work === undefined ? null : workText(job.work),
    }),
    ...machineLines(job),
    ...rows({
      coverage: job.work === undefined ? null : coverageText(job.work),
      saved: job.work === undefined ? null : savedText(job.work, stepScaleOf(jobStepsOf(job))),
      cost:
        budgetMicro === null ? null : `${formatCredits(spentMicro)} of at most ${formatCredits(budgetMicro)} credits`,
      emissions: emissionsRow(job, shownEmissions(job)),
      finish: isEnded || endsAtS === null ? null : timeText(endsAtS),
      ended: isEnded ? timeText(endedAtS) : null,
      deadline: isEnded ? null : timeText(deadlineS),
      model: hasModel && isEnded ? `heliotrope runs download ${id}` : null,
    }),
  ];
}

export const eventLine = ({ atS, level, message }: JobEvent): string =>
  plain(`${timeText(atS)}  ${level === 'info' ? '' : `${level}: `}${message}`);

export const holderLines = ({ restrictTo, isComplete, machines }: JobMachines): readonly string[] =>
  [
    ...(restrictTo === null ? [] : [`The job is restricted to ${restrictionText(restrictTo)}.`]),
    ...(isComplete ? [] : [INCOMPLETE_HOLDERS_TEXT]),
    ...(isComplete && machines.length === 0 ? ['No machine has received the data.'] : []),
    ...machines.map(
      (each) =>
        `${each.id}  ${each.name} (${holderText(each)}): ${timeText(each.fromS)} to ${each.untilS === null ? 'now' : timeText(each.untilS)}`,
    ),
  ].map((line) => plain(line));

/** A line of `runs files`. A server of version 0.4.0 reports no jobs, and no size of a folder. */
export function uploadLine({ name, isComplete, jobs, ...upload }: Upload): string {
  const total = upload.totalBytes ?? upload.bytes;
  const size = !isComplete ? 'incomplete' : total === null ? 'folder' : bytes(total);
  const readers = jobs && (abbreviatedList(jobs.map((job) => `${job.name} (${job.id})`)) || 'no job');
  return plain(`${name.padEnd(40)} ${size.padStart(10)}  ${readers ?? ''}`.trimEnd());
}
