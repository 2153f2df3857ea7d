import { AggregatorRegistry, Gauge, Registry } from 'prom-client';
import { RUN_STATES } from '../../report/api/runs.ts';
import type { Runs } from '../../run/views/run-source.ts';
import { maySee, type Visitor } from '../auth/visitor.ts';

/** Prometheus metrics: the number of runs in each state, and the coordinator metrics of live runs, labeled by `run`. */
export async function metricsText(
  runs: Runs,
  visitor: Visitor,
): Promise<{ readonly text: string; readonly contentType: string }> {
  const lines = (await runs.list()).filter(({ run }) => maySee(visitor, run));
  const own = new Registry();
  const counts = new Gauge({
    name: 'heliotrope_runs',
    help: 'Number of runs on this host, by state.',
    labelNames: ['state'],
    registers: [own],
  });
  for (const state of RUN_STATES) counts.set({ state }, lines.filter((line) => line.state === state).length);
  const alive = lines.filter(({ endedAtS }) => endedAtS === null);
  const registries = (await Promise.all(alive.map(({ run }) => runs.find(run)))).flatMap((run) => run?.metrics ?? []);
  const all = await Promise.all([own, ...registries].map((registry) => registry.getMetricsAsJSON()));
  const joined = AggregatorRegistry.aggregate(all);
  return { text: await joined.metrics(), contentType: joined.contentType };
}
