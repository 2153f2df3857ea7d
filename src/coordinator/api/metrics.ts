import { Counter, collectDefaultMetrics, Gauge, Histogram, Registry } from 'prom-client';
import type { Traffic } from '../../exchange/net/traffic-counter.ts';
import type { LinkQuality } from '../../exchange/protocol/link-quality.ts';
import { allIslands } from '../core/membership/roster.ts';
import { type Phase, type RunState, runStepOf } from '../core/state.ts';
import type { RunEnergy } from '../features/energy/run-energy.ts';

export interface MetricSources {
  readonly state: RunState;
  readonly connections: number;
  /** The number of open connections that have not authenticated. */
  readonly strangers: number;
  readonly traffic: () => Traffic;
  readonly links: () => readonly LinkQuality[];
  readonly energy: () => RunEnergy;
}

const PHASES: readonly Phase[] = [
  'gathering',
  'measuring',
  'training',
  'paused',
  'concluding',
  'finished',
  'interrupted',
  'failed',
];
const SECONDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30];

/** The minimum of the known values; NaN if there are none. */
function minimum(values: readonly (number | null)[]): number {
  const known = values.filter((value) => value !== null);
  return known.length === 0 ? Number.NaN : known.reduce((low, value) => Math.min(low, value));
}

/** A coordinator's Prometheus metrics. No label holds an island name, which keeps cardinality bounded. */
export class RunMetrics {
  readonly registry = new Registry();
  readonly #observe: () => MetricSources;
  readonly merges = new Histogram({
    name: 'heliotrope_merge_seconds',
    help: 'Time from the decision to merge until the result is committed.',
    buckets: SECONDS,
    registers: [this.registry],
  });
  readonly refusals = new Counter({
    name: 'heliotrope_refusals_total',
    help: 'Connections refused or closed because of a message that they sent, by error code.',
    labelNames: ['code'],
    registers: [this.registry],
  });

  readonly turnedAway = new Counter({
    name: 'heliotrope_turned_away_total',
    help: 'Connections closed before authentication, by cause.',
    labelNames: ['why'],
    registers: [this.registry],
  });
  readonly faults = new Counter({
    name: 'heliotrope_faults_total',
    help: 'Internal errors; each closed the connection that caused it.',
    registers: [this.registry],
  });

  constructor(run: string, observe: () => MetricSources) {
    this.#observe = observe;
    this.registry.setDefaultLabels({ run });
    collectDefaultMetrics({ register: this.registry });
    this.#gauge('heliotrope_run_step', "The run's step.", ({ state }) => runStepOf(state));
    this.#counter('heliotrope_merges_total', 'Fragment merges since the run started.', ({ state }) => state.merges);
    this.#counter(
      'heliotrope_merged_tokens_total',
      'Tokens merged since the run began.',
      ({ state }) => state.mergedTokens,
    );
    this.#gauge(
      'heliotrope_validation_loss',
      'The latest validation loss.',
      ({ state }) => state.lastLoss ?? Number.NaN,
    );
    this.#gauge('heliotrope_strangers', 'Open connections that are not authenticated.', ({ strangers }) => strangers);
    this.#gauge('heliotrope_connections', 'Open connections.', ({ connections }) => connections);
    this.#counter(
      'heliotrope_sent_bytes_total',
      'Bytes sent to islands since the coordinator started.',
      (o) => o.traffic().sentBytes,
    );
    this.#counter(
      'heliotrope_received_bytes_total',
      'Bytes received from islands since the coordinator started.',
      (o) => o.traffic().receivedBytes,
    );
    this.#byLabel(
      'heliotrope_slowest_link_bits_per_second',
      'Recent bandwidth of the slowest connected island, from it (up) and to it (down).',
      'direction',
      ['up', 'down'],
      (o, direction) => minimum(o.links().map((link) => link[direction === 'up' ? 'upBitsPerS' : 'downBitsPerS'])),
    );
    this.#gauge(
      'heliotrope_longest_round_trip_seconds',
      'The longest round-trip time to a connected island.',
      (o) => -minimum(o.links().map(({ roundTripMs }) => (roundTripMs === null ? null : -roundTripMs / 1000))),
    );
    this.#gauge('heliotrope_banned_keys', 'Keys that are banned from the run.', ({ state }) => state.banned.size);
    this.#byLabel(
      'heliotrope_islands',
      'Islands by status.',
      'status',
      ['joining', 'training', 'away', 'gone'],
      ({ state }, status) =>
        allIslands(state.islands).reduce((sum, island) => sum + (island.status === status ? 1 : 0), 0),
    );
    this.#byLabel(
      'heliotrope_energy_watt_hours',
      'Energy used by the run, by data quality.',
      'quality',
      ['measured', 'modelled', 'assumed'],
      (o, quality) => o.energy().qualityWh[quality as keyof RunEnergy['qualityWh']],
    );
    this.#byLabel(
      'heliotrope_energy_source_watt_hours',
      'Energy used by the run, by physical source; unallocated means that the source is unknown.',
      'source',
      ['pv', 'battery', 'grid', 'unallocated'],
      (o, source) => o.energy().computeWh[source as keyof RunEnergy['computeWh']],
    );
    this.#byLabel(
      'heliotrope_emissions_grams',
      'Emissions of the run in gCO2e at average grid intensity, by accounting method. Do not sum over methods.',
      'book',
      ['attributional', 'counterfactual'],
      (o, book) => o.energy()[book === 'attributional' ? 'attributionalG' : 'counterfactualG'],
    );
    this.#byLabel(
      'heliotrope_phase',
      '1 for the current phase of the run, otherwise 0.',
      'phase',
      PHASES,
      ({ state }, phase) => (state.phase === phase ? 1 : 0),
    );
  }

  get contentType(): string {
    return this.registry.contentType;
  }

  text(): Promise<string> {
    return this.registry.metrics();
  }

  #gauge(name: string, help: string, value: (observed: MetricSources) => number): void {
    const observe = this.#observe;
    const gauge: Gauge = new Gauge({
      name,
      help,
      registers: [this.registry],
      collect: () => gauge.set(value(observe())),
    });
  }

  /** Exposes a cumulative value as a counter. By Prometheus convention, its name ends in `_total`. */
  #counter(name: string, help: string, value: (observed: MetricSources) => number): void {
    const observe = this.#observe;
    let before = 0;
    const counter: Counter = new Counter({
      name,
      help,
      registers: [this.registry],
      collect: () => {
        const now = value(observe());
        if (now > before) counter.inc(now - before);
        before = Math.max(before, now);
      },
    });
  }

  #byLabel(
    name: string,
    help: string,
    label: string,
    values: readonly string[],
    value: (observed: MetricSources, label: string) => number,
  ): void {
    const observe = this.#observe;
    const gauge: Gauge = new Gauge({
      name,
      help,
      labelNames: [label],
      registers: [this.registry],
      collect: () => {
        for (const each of values) gauge.set({ [label]: each }, value(observe(), each));
      },
    });
  }
}
