import { type ChildProcess, spawn } from 'node:child_process';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Topology } from '../../src/outer/settings.ts';
import { type Figure, median } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { simulatedMergeS } from './butterfly-simulated.ts';
import { openSwitched, type Switched } from './switched.ts';

/**
 * Star vs. butterfly topology: one merge of 3.4 M int4 parameters, with 20 Mbit/s links for the islands and the
 * coordinator.
 */
const ISLANDS = [4, 8, 16];
const SHORT = [4];
const ELEMENTS = 3_400_000;
const MBIT_PER_S = 20;
/** The first merges use the star topology, because peer reachability is not yet known. */
const WARM_UP_MERGES = 2;
const MERGES = 3;

export const butterfly: Section = {
  id: 'butterfly',
  figures: async ({ short }) => {
    const figures: Figure[] = [];
    for (const islands of short ? SHORT : ISLANDS) {
      const star = await compare('star', islands);
      const direct = await compare('butterfly', islands);
      if (star === undefined || direct === undefined) {
        console.error('butterfly: skipped. Creating network namespaces requires root, `ip` and `tc`.');
        return figures;
      }
      figures.push(...figuresOf(islands, star, direct));
    }
    return figures;
  },
};

/**
 * Measures on slow links and on unlimited links. The latter gives the CPU time per merge, an input to the simulator.
 */
async function compare(topology: Topology, islands: number): Promise<Compared | undefined> {
  const work = await measureAt(undefined, topology, islands);
  const real = await measureAt(MBIT_PER_S, topology, islands);
  if (work === undefined || real === undefined) return undefined;
  const workS = work.seconds;
  console.error(`butterfly: ${islands} islands, ${topology}: ${real.seconds.toFixed(2)} s per merge`);
  const described = { elements: ELEMENTS, mbitPerS: MBIT_PER_S, workS };
  return { ...real, workS, simulatedS: simulatedMergeS(topology, islands, described) };
}

async function measureAt(
  mbitPerS: number | undefined,
  topology: Topology,
  islands: number,
): Promise<Measured | undefined> {
  const links = openSwitched(islands + 1, mbitPerS);
  try {
    return links && (await measure(links, topology, islands));
  } finally {
    links?.close();
  }
}

interface Measured {
  readonly seconds: number;
  /** Bytes per merge on the coordinator's link and on one island's link. */
  readonly hostBytes: number;
  readonly islandBytes: number;
}

interface Compared extends Measured {
  /** Merge time on unlimited links. */
  readonly workS: number;
  readonly simulatedS: number;
}

const MAX_ERROR = 0.1;

function figuresOf(islands: number, star: Compared, direct: Compared): readonly Figure[] {
  const id = `planet.butterfly.${islands}-islands`;
  const figure = (name: string, value: number, note: string): Figure => ({
    id: `${id}.${name}`,
    value,
    unit: '×',
    target: null,
    met: null,
    note,
  });
  const predictionError = (name: string, { seconds, simulatedS, workS }: Compared): Figure => {
    const off = Math.abs(simulatedS / seconds - 1);
    return {
      id: `${id}.simulated.${name}`,
      value: 100 * off,
      unit: '% error',
      target: `≤ ${100 * MAX_ERROR} %`,
      met: off <= MAX_ERROR,
      note: `${simulatedS.toFixed(2)} s simulated, with ${workS.toFixed(2)} s of CPU work; ${seconds.toFixed(2)} s real`,
    };
  };
  const both = (of: (measured: Measured) => number, digits: number): string =>
    `star ${of(star).toFixed(digits)}, butterfly ${of(direct).toFixed(digits)}`;
  const megabytes = (bytes: number): number => bytes / 1e6;
  return [
    figure('speed', star.seconds / direct.seconds, `seconds per merge: ${both(({ seconds }) => seconds, 2)}`),
    figure(
      'host',
      star.hostBytes / direct.hostBytes,
      `MB on the coordinator's link: ${both(({ hostBytes }) => megabytes(hostBytes), 1)}`,
    ),
    figure(
      'island',
      direct.islandBytes / star.islandBytes,
      `MB on an island's link: ${both(({ islandBytes }) => megabytes(islandBytes), 1)}`,
    ),
    predictionError('star', star),
    predictionError('butterfly', direct),
  ];
}

async function measure(links: Switched, topology: Topology, islands: number): Promise<Measured> {
  const processes: ChildProcess[] = [];
  const end = (): void => {
    for (const child of processes) child.kill('SIGKILL');
  };
  // Also clean up if the benchmark is interrupted.
  process.once('exit', end);
  const start = (machine: number, file: string, ...args: readonly (string | number)[]): ChildProcess => {
    const script = [process.execPath, ...process.execArgv, path.join(import.meta.dirname, file), ...args.map(String)];
    const [command, ...rest] = links.at(machine, script);
    const child = spawn(command!, rest, { stdio: ['ignore', 'pipe', 'inherit'] });
    processes.push(child);
    return child;
  };
  try {
    const lines = createInterface(start(0, 'butterfly-host.ts', topology, islands, ELEMENTS).stdout!)[
      Symbol.asyncIterator
    ]();
    const next = async <T>(): Promise<T> => {
      const { done, value } = await lines.next();
      if (done === true) throw new Error("The benchmark's coordinator exited unexpectedly.");
      return JSON.parse(value) as T;
    };
    const { port, invitation } = await next<{ readonly port: number; readonly invitation: string }>();
    const seconds = new Map<number, number>();
    for (let i = 1; i <= islands; i++) {
      const island = start(i, 'butterfly-island.ts', links.addresses[0]!, port, invitation, `island-${i}`, ELEMENTS);
      createInterface(island.stdout!).on('line', (line) => {
        const took = JSON.parse(line) as { readonly version: number; readonly seconds: number };
        // A merge ends when the last island has the result.
        seconds.set(took.version, Math.max(took.seconds, seconds.get(took.version) ?? 0));
      });
    }
    const merged = async (version: number) => {
      for (;;) {
        const line = await next<{ readonly merged: number }>();
        if (line.merged === version) return [0, 1].map((machine) => links.bytes(machine)) as [number, number];
      }
    };
    const begun = await merged(WARM_UP_MERGES);
    // The result of the last merge may still be in transit.
    const ended = await merged(WARM_UP_MERGES + MERGES);
    return {
      seconds: median([...seconds].filter(([version]) => version > WARM_UP_MERGES).map(([, each]) => each)),
      hostBytes: (ended[0] - begun[0]) / MERGES,
      islandBytes: (ended[1] - begun[1]) / MERGES,
    };
  } finally {
    process.off('exit', end);
    end();
  }
}
