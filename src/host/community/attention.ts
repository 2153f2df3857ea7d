/** Lists the problems that need the operator's attention. Pure; `../api/overview-routes.ts` gathers the facts. */
import type { Attention, AttentionItem, QueueEntry } from '../../api/schemas/administration.ts';
import type { HostedJob } from '../../api/schemas/community.ts';
import { OPEN_SERVER_TEXT } from '../../api/schemas/machine-text.ts';
import type { MachineList } from '../../api/schemas/machines.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import type { OperatorQueue } from '../../market/server/schema.ts';
import type { DiskSpace } from '../../util/disk-space.ts';
import { abbreviatedList, bytes, count } from '../../util/format.ts';
import { type JobRecord, statusOf } from './job-record.ts';
import { needsOf } from './resource-quotas.ts';
import type { Tenant } from './tenants.ts';

export interface ServerFacts {
  readonly disk: DiskSpace;
  readonly fleet: Pick<MachineList, 'providers' | 'isChosen' | 'machines'>;
  readonly queue: readonly QueueEntry[];
  /** The ended jobs whose accounts are still open. */
  readonly settling?: readonly Pick<JobRecord, 'id' | 'name' | 'settlementError'>[];
  readonly decisions: OperatorQueue;
  readonly people: number;
  readonly hasPassword: boolean;
}

/** Waiting for the night, for sunshine or for a busy machine is normal. These reasons last until someone acts. */
const STUCK_REASONS = [
  'nobody-fits',
  'no-offers',
  'crashing',
  'benched',
  'over-budget',
  'over-quota',
  'result-quota',
  'disk-full',
  'suspended',
];
const LEVELS: readonly AttentionItem['level'][] = ['problem', 'attention', 'info'];

/** At night, a queued job has the reason `nobody-fits` too, but with the time at which a machine opens. */
export const isStuck = ({ status: { reason, next } }: Pick<HostedJob, 'status'>): boolean =>
  STUCK_REASONS.includes(reason) && (reason !== 'nobody-fits' || next?.atS == null);

/** Statuses are written for the tenant. Those about an account are restated for the operator, who can change it. */
export function forOperator(view: HostedJob, job: JobRecord, { quotas, isSuspended }: Tenant): HostedJob {
  const because = (reason: string, what: string): HostedJob => ({
    ...view,
    status: statusOf(view.state, reason, what),
  });
  const { reason } = view.status;
  if (view.state === 'queued' && isSuspended)
    return because('suspended', 'The account is suspended. End the suspension, or cancel the job.');
  if (reason === 'quota')
    return because(
      quotas.running === 0 ? 'over-quota' : reason,
      `The account may run ${count(quotas.running, 'job')} at a time.`,
    );
  if (!['over-quota', 'result-quota', 'memory-quota'].includes(reason)) return view;
  const needs = needsOf(job);
  const isMemory = reason === 'memory-quota' || needs.memoryBytes > quotas.memoryBytes;
  const [key, use] = isMemory
    ? (['memoryBytes', 'of server memory'] as const)
    : (['resultBytes', 'for its results'] as const);
  return because(
    reason,
    `The job needs about ${bytes(needs[key])} ${use}, and the account's jobs share a quota of ${bytes(quotas[key])}. You can raise it under People.`,
  );
}

export function attentionOf(facts: ServerFacts): Attention {
  const { disk, fleet, queue, people } = facts;
  const items = [diskItems, machineItems, jobItems, moneyItems, setupItems].flatMap((itemsOf) => [...itemsOf(facts)]);
  const admitted = fleet.machines.filter(({ isAdmitted }) => isAdmitted);
  const jobsRunning = queue.filter(({ state }) => state === 'running' || state === 'ending').length;
  return {
    items: items.sort((a, b) => LEVELS.indexOf(a.level) - LEVELS.indexOf(b.level)),
    totals: {
      people,
      machines: admitted.length,
      machinesOnline: admitted.filter(({ isOnline }) => isOnline).length,
      jobsRunning,
      jobsWaiting: queue.length - jobsRunning,
      freeBytes: disk.freeBytes,
    },
  };
}

function* diskItems({ disk: { state, freeBytes, totalBytes } }: ServerFacts): Iterable<AttentionItem> {
  if (state === 'ok') return;
  yield {
    kind: 'disk',
    level: state === 'full' ? 'problem' : 'attention',
    title: state === 'full' ? 'The disk is full, so no job starts' : 'The disk is nearly full',
    detail: `${bytes(freeBytes)} of ${bytes(totalBytes)} are free. Delete ended jobs or unused accounts.`,
    page: '/admin/storage',
    command: 'heliotrope community disk',
  };
}

function* machineItems({ fleet: { providers, isChosen, machines } }: ServerFacts): Iterable<AttentionItem> {
  const page = '/admin/machines';
  if (providers === 'open')
    yield {
      kind: 'open-enrollment',
      level: isChosen ? 'info' : 'problem',
      title: 'Enrollment is open',
      detail: OPEN_SERVER_TEXT,
      page,
      command: 'heliotrope community providers approved',
    };
  const waiting = machines.filter(({ state, isAdmitted }) => state === 'waiting' && !isAdmitted);
  if (waiting.length > 0)
    yield {
      kind: 'waiting-machines',
      level: 'attention',
      title: `${count(waiting.length, 'machine')} ${waiting.length === 1 ? 'waits' : 'wait'} for approval`,
      detail: `${abbreviatedList(waiting.map(({ name }) => name))}. Approve only machines whose owners you know.`,
      page,
      command: 'heliotrope community machines',
    };
  else if (!machines.some(({ isAdmitted }) => isAdmitted))
    yield {
      kind: 'no-machines',
      level: 'info',
      title: 'No machine can train jobs yet',
      detail: 'Invite a computer from your lab, or from a home with power to spare.',
      page,
      command: 'heliotrope community machines invite NAME',
    };
  for (const { id, name, health } of machines.filter((each) => each.isAdmitted && each.health.state === 'benched'))
    yield {
      kind: 'benched-machine',
      level: 'attention',
      title: `${name} is benched`,
      detail: health.reason ?? '',
      page,
      command: `heliotrope community machines set ${id} --retry`,
    };
}

/** One item for each reason, since a whole class often makes the same mistake. */
function* jobItems({ queue }: ServerFacts): Iterable<AttentionItem> {
  for (const jobs of Map.groupBy(queue.filter(isStuck), ({ status }) => status.reason).values()) {
    const { name, tenantName, status } = jobs[0]!;
    yield {
      kind: 'stuck-job',
      level: 'attention',
      title: `“${name}” by ${tenantName} ${jobs.length === 1 ? 'is' : `and ${count(jobs.length - 1, 'other job')} are`} stuck`,
      detail: status.next?.what ?? status.reason,
      page: '/admin/queue',
      command: 'heliotrope community queue',
    };
  }
}

function* moneyItems({ settling = [], decisions: { payouts, disputes } }: ServerFacts): Iterable<AttentionItem> {
  for (const { id, name, settlementError } of settling)
    if (settlementError !== undefined)
      yield {
        kind: 'failed-settlement',
        level: 'problem',
        title: `The settlement of “${name}” failed`,
        detail: `${settlementError.replace(/\.?$/, '.')} Its providers are paid for the work that they have proved, without its last checks. The server's log has details.`,
        page: `/jobs/${id}`,
        command: `heliotrope receipts ${id}`,
      };
  const page = '/admin/payouts';
  if (payouts.length > 0)
    yield {
      kind: 'payouts',
      level: 'attention',
      title: count(payouts.length, 'payout request'),
      detail: `${abbreviatedList(payouts.map(({ name, amountMicro }) => `${name} asks for ${formatCredits(amountMicro)} credits`))}.`,
      page,
      command: 'heliotrope ledger payouts',
    };
  if (disputes.length > 0)
    yield {
      kind: 'disputes',
      level: 'attention',
      title: count(disputes.length, 'disputed payment'),
      detail: `Pay is withheld from ${abbreviatedList([...new Set(disputes.map(({ provider, providerName }) => providerName ?? provider))])}.`,
      page,
      command: 'heliotrope ledger disputes',
    };
}

function* setupItems({ people, hasPassword }: ServerFacts): Iterable<AttentionItem> {
  if (!hasPassword)
    yield {
      kind: 'no-password',
      level: 'info',
      title: 'You have no password',
      detail: 'With one, you can sign in from any browser without a terminal.',
      page: '/admin/sign-in',
      command: 'heliotrope community password < FILE',
    };
  if (people === 0)
    yield {
      kind: 'no-people',
      level: 'info',
      title: 'Nobody has an account yet',
      detail: 'Invite one person, or import a class list.',
      page: '/admin/people',
      command: 'heliotrope community import FILE',
    };
}
