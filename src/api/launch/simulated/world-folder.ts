import { appendFileSync, existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { writeRunFile } from '../../../coordinator/config/run-file.ts';
import type { RunRecord } from '../../../coordinator/core/events.ts';
import { assumedFromGrid } from '../../../coordinator/features/energy/run-energy.ts';
import type { LiveRecord } from '../../../coordinator/report/records.ts';
import type { Summary } from '../../../coordinator/report/summary.ts';
import { energyOf } from '../../../coordinator/run/views/with-homes.ts';
import { writeStoredHomes } from '../../../coordinator/run-folder/stored-homes.ts';
import type { Machine } from '../../../coordinator/server/peer.ts';
import { type EnergyInterval, intervalLine } from '../../../energy/accounting/index.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../../util/files.ts';
import { SIMULATED_WORLD } from '../../schemas/simulation-label.ts';
import type { HomeRecord } from '../../simulate/homes/home-records.ts';
import type { SimulatedSite } from '../../simulate/homes/homes-file.ts';
import type { SimulationObserver, WorldOutcome } from '../../simulate/world/description.ts';
import type { WorldGroup } from '../../simulate/world-file.ts';

const MAX_BUFFERED_CHARACTERS = 2 ** 22;
/** Approximate progress records kept per island. Small runs keep more: the dashboard draws gaps as waiting time. */
const progressRecordsPerIsland = (islands: number): number => Math.max(200, 20_000 / islands);

interface WorldInfo {
  readonly job: Job;
  readonly parameters: number;
  readonly tokensPerStep: number;
  /** Start of the simulated clock, as Unix time. */
  readonly startMs: number;
  readonly homes: readonly SimulatedSite[];
  /** Islands without a home, by name. */
  readonly others: ReadonlyMap<string, Pick<WorldGroup, 'location' | 'powerW' | 'gCO2ePerKWh'>>;
}

/** Writes a simulated run as a run folder, so that the dashboard can replay it on the simulated clock. */
export class WorldFolder implements SimulationObserver {
  readonly #folder: string;
  readonly #world: WorldInfo;
  readonly #buffered = new Map<string, string[]>();
  #characters = 0;
  /** Time of each island's last stored progress record. */
  readonly #progressMs = new Map<string, number>();
  #runStep = 0;

  /** @throws HelioError HELIO-1005 if the folder is not empty */
  constructor(folder: string, world: WorldInfo) {
    if (existsSync(folder) && readdirSync(folder).length > 0)
      throw new HelioError(
        'HELIO-1005',
        `The folder ${folder} is not empty.`,
        'Choose another folder, or delete this one.',
      );
    this.#folder = folder;
    this.#world = world;
    const { job, startMs, homes, others } = world;
    const machines = [...others].map(([name, { location }]): readonly [string, Machine] => [
      name,
      { host: 'process', device: 'simulated', threads: 1, place: location && { ...location, withinKm: 1 } },
    ]);
    makeFolder(folder);
    writeFileAtomic(path.join(folder, 'run.yaml'), writeRunFile(job));
    writeFileAtomic(
      path.join(folder, 'costs.json'),
      `${JSON.stringify({ startedAt: new Date(startMs).toISOString(), machines, simulation: SIMULATED_WORLD })}\n`,
    );
    if (homes.length > 0)
      writeStoredHomes(folder, { realStartMs: startMs, siteStartMs: startMs, speed: 1 }, { fromMs: startMs, homes });
  }

  recorded(record: RunRecord, atMs: number, bytes: Parameters<SimulationObserver['recorded']>[2]): void {
    // No model is trained, so evaluations and checkpoints carry no information.
    if (record.kind === 'evaluation' || record.kind === 'checkpoint') return;
    if (record.kind === 'progress') {
      const lastMs = this.#progressMs.get(record.island) ?? Number.NEGATIVE_INFINITY;
      if (atMs - lastMs < atMs / progressRecordsPerIsland(this.#world.job.islands)) return;
      this.#progressMs.set(record.island, atMs);
    }
    if (record.kind === 'merge') this.#runStep = Math.max(this.#runStep, record.runStep);
    const line: LiveRecord = { ...record, atS: atMs / 1_000, ...bytes };
    this.#append('metrics.jsonl', `${JSON.stringify(line)}\n`);
  }

  lived(home: string, record: HomeRecord): void {
    this.#append(path.join('islands', home, 'day.jsonl'), `${JSON.stringify(record)}\n`);
  }

  used(home: string, record: EnergyInterval): void {
    this.#append(path.join('islands', home, 'energy.jsonl'), intervalLine(record));
  }

  #append(file: string, line: string): void {
    const lines = this.#buffered.get(file) ?? [];
    this.#buffered.set(file, lines);
    lines.push(line);
    this.#characters += line.length;
    if (this.#characters > MAX_BUFFERED_CHARACTERS) this.#write();
  }

  #write(): void {
    for (const [name, lines] of this.#buffered) {
      const file = path.join(this.#folder, name);
      makeFolder(path.dirname(file));
      appendFileSync(file, lines.join(''));
    }
    this.#buffered.clear();
    this.#characters = 0;
  }

  /** Flushes the logs and writes summary.json. */
  conclude(outcome: WorldOutcome): void {
    this.#write();
    const summary = summaryOf(path.basename(this.#folder), this.#world, outcome, this.#runStep);
    writeFileAtomic(path.join(this.#folder, 'summary.json'), `${JSON.stringify(summary, null, 2)}\n`);
  }
}

function summaryOf(
  name: string,
  { job, parameters, tokensPerStep, startMs, others }: WorldInfo,
  { status, reason, islands, merges, endedMs }: WorldOutcome,
  steps: number,
): Summary {
  const islandDetails = islands.map((island): Summary['islandDetails'][number] => ({
    island: island.name,
    steps: island.steps,
    tokens: Math.round(island.steps * tokensPerStep),
    skippedSteps: 0,
    joins: 1 + island.failures,
    computeS: island.computedMs / 1_000,
    waitS: island.steps === 0 ? 0 : (island.computedMs * (1 / island.computingShare - 1)) / 1_000,
    exchangeS: 0,
    evaluateS: 0,
    cpuS: 0,
    peakMemoryBytes: 0,
    sentBytes: island.upBytes,
    receivedBytes: island.downBytes,
  }));
  const sum = (of: (island: (typeof islandDetails)[number]) => number): number =>
    islandDetails.reduce((total, island) => total + of(island), 0);
  const [computeS, waitS] = [sum((island) => island.computeS), sum((island) => island.waitS)];
  const energies = islands.map(({ name: island, energy, computedMs }) => {
    if (energy !== null) return energy;
    const { powerW = 0, gCO2ePerKWh = 0 } = others.get(island) ?? {};
    const energyWh = (powerW * computedMs) / 3_600_000;
    return assumedFromGrid(energyWh, (energyWh * gCO2ePerKWh) / 1_000);
  });
  const used = energyOf(energies, { job });
  const meanSteps = sum((island) => island.steps) / islands.length;
  const unknown = { before: null, after: null };
  return {
    name,
    status: status === 'stalled' ? 'failed' : status,
    reason,
    startedAt: new Date(startMs).toISOString(),
    simulated: { endedAt: new Date(startMs + endedMs).toISOString() },
    simulation: SIMULATED_WORLD,
    islands: islands.length,
    parameters,
    trainedParameters: parameters,
    vocabularySize: null,
    steps,
    merges,
    tokens: sum(({ tokens }) => tokens),
    wallS: endedMs / 1_000,
    validationLoss: unknown,
    trainingLoss: null,
    perplexity: null,
    accuracy: null,
    skippedSteps: 0,
    bytesPerIsland: Math.round(sum(({ sentBytes, receivedBytes }) => sentBytes + receivedBytes) / islands.length),
    bytesPerIslandDataParallel: Math.round(2 * 4 * parameters * Math.min(steps, meanSteps)),
    bytesMethod: 'simulated; the data-parallel baseline uploads and downloads all float32 gradients at each step',
    computeS,
    waitS,
    exchangeS: 0,
    evaluateS: 0,
    computeShare: computeS / Math.max(1e-9, computeS + waitS),
    ...(used.totalWh === 0 ? {} : { energy: used }),
    energyWh: used.totalWh,
    energyMethod:
      others.size === 0 ? 'simulated homes' : 'simulated: compute time × powerW, or the energy log of a home',
    energyQuality: others.size === 0 ? 'modelled' : 'assumed',
    gCO2e: used.attributionalG,
    carbonMethod: 'each watt-hour by its source, as the world describes it',
    samples: null,
    // An island with a home has its own energy log.
    islandDetails: islandDetails.map((details, i) => {
      if (islands[i]!.energy !== null) return details;
      const { parts: _, islands: __, withBooks: ___, withEmbodied: ____, ...share } = energyOf([energies[i]!], { job });
      return { ...details, energy: { ...share, coveredS: 0, refused: null } };
    }),
  };
}
