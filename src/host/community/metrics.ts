/** Prometheus metrics of a community server. No label names a tenant, a job or a machine. */

import { Gauge, Registry } from 'prom-client';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { viewOf } from './job-record.ts';
import type { Machines } from './machines.ts';
import type { Scheduler } from './scheduler.ts';
import type { Services } from './services.ts';

interface Primary {
  readonly scheduler: Scheduler;
  readonly machines: Machines;
}

class Gauges {
  readonly registry = new Registry();

  set(name: string, help: string, value: number): void {
    this.#add(name, help, []).set(value);
  }

  setEach(name: string, help: string, label: string, values: Readonly<Record<string, number>>): void {
    const gauge = this.#add(name, help, [label]);
    for (const [key, value] of Object.entries(values)) gauge.set({ [label]: key }, value);
  }

  #add(name: string, help: string, labelNames: readonly string[]): Gauge {
    return new Gauge({ name: `heliotrope_community_${name}`, help, labelNames, registers: [this.registry] });
  }
}

/** How often each value occurs. @param always values that are also reported while they do not */
const countsOf = (values: readonly string[], always: readonly string[] = []): Record<string, number> =>
  Object.fromEntries(
    [...new Set([...always, ...values])].map((key) => [key, values.filter((each) => each === key).length]),
  );

/** Every host reports its disk space. Only the primary reports the rest, so that sums over hosts are right. */
export async function communityMetrics(services: Services, primary: Primary | undefined): Promise<Registry> {
  const gauges = new Gauges();
  const { totalBytes, freeBytes, state } = await services.disk.measure();
  gauges.set('disk_size_bytes', 'Size of the disk of the runs folder.', totalBytes);
  gauges.set('disk_free_bytes', 'Free space on that disk.', freeBytes);
  gauges.set('disk_full', '1 while that disk is full.', Number(state === 'full'));
  if (primary === undefined) return gauges.registry;
  const { uploadBytes: uploads, resultBytes: results, cacheBytes: cache } = await services.disk.recentReport();
  gauges.setEach('stored_bytes', 'Size of stored files, by kind.', 'kind', { uploads, results, cache });
  await addQueue(gauges, services, primary);
  await addMachines(gauges, primary);
  return gauges.registry;
}

async function addQueue(gauges: Gauges, { store }: Services, { scheduler }: Primary): Promise<void> {
  const jobs = await store.inStages(['validating', 'queued', 'running', 'ending']);
  const statuses: readonly ExplainedStatus[] = jobs.map(
    (job) => viewOf(job, '', () => scheduler.queuedStatus(job.id)).status,
  );
  const states = countsOf(
    statuses.map(({ state }) => state),
    ['validating', 'queued', 'running', 'waiting', 'ending'],
  );
  gauges.setEach('jobs', 'Unfinished jobs, by state.', 'state', states);
  const reasons = statuses.filter(({ state }) => state === 'queued' || state === 'waiting').map(({ reason }) => reason);
  gauges.setEach('waiting_jobs', 'Queued and waiting jobs, by reason.', 'reason', countsOf(reasons));
  const oldest = jobs.find(({ stage, startedAtS }) => stage === 'queued' && startedAtS === null);
  const ageS = oldest === undefined ? 0 : Math.max(0, Date.now() - oldest.createdMs) / 1000;
  gauges.set('queue_age_seconds', 'Age of the oldest queued job that has never started.', ageS);
}

async function addMachines(gauges: Gauges, { machines: registry, scheduler }: Primary): Promise<void> {
  const { machines, providers } = await registry.list();
  gauges.set('open_enrollment', '1 if any machine may receive jobs.', Number(providers === 'open'));
  const states = countsOf(
    machines.map(({ state }) => state),
    ['waiting', 'approved', 'suspended', 'removed'],
  );
  gauges.setEach('machines', 'Known machines, by approval state.', 'state', states);
  const isBenched = (key: string): boolean => scheduler.placer.health.of(key).state === 'benched';
  const activities = machines
    .filter(({ isAdmitted }) => isAdmitted)
    .map(({ key, isOnline, work }) =>
      work.length > 0 ? 'rented' : isBenched(key) ? 'benched' : isOnline ? 'idle' : 'offline',
    );
  const counts = countsOf(activities, ['rented', 'idle', 'benched', 'offline']);
  gauges.setEach('admitted_machines', 'Machines that may receive jobs, by activity.', 'activity', counts);
}
