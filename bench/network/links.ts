import { type ChildProcess, spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { ServeLine } from '../../src/report/records.ts';
import type { Summary } from '../../src/report/summary.ts';
import type { Figure } from '../common/figures.ts';
import { computingShare, spansIn } from '../common/real-run.ts';
import type { Section } from '../common/sections.ts';
import { type Line, openLines, type Place } from './lines.ts';
import { streamFigures } from './streams.ts';

/** Compute utilization of real processes over emulated transoceanic and residential links. */

const ROOT = path.resolve(import.meta.dirname, '../..');
const MAIN = [process.execPath, '--disable-warning=ExperimentalWarning', path.join(ROOT, 'src/cli/main.ts')];

const OCEAN: Line = { upMbitPerS: 1_000, downMbitPerS: 1_000, roundTripMs: 80, loss: 0, packetBytes: 9_000 };
/** A link within the coordinator's data center. */
const INSIDE: Line = { ...OCEAN, roundTripMs: 0.2 };
const HOME: Line = { upMbitPerS: 5, downMbitPerS: 20, roundTripMs: 30, loss: 0.001, packetBytes: 1_500 };

interface Setup {
  readonly id: string;
  readonly what: string;
  readonly lines: readonly Line[];
  readonly steps: number;
  readonly outer: object;
  readonly join?: readonly string[];
  readonly target?: number;
}

const overlapped = {
  strategy: 'decoupled',
  innerSteps: 40,
  fragments: 4,
  overlapSteps: 20,
  upCodec: 'int4',
  downCodec: 'int4',
  graceS: 5,
};
const homes = [HOME, HOME, HOME, HOME];
const SETUPS: readonly Setup[] = [
  {
    id: 'data-centers',
    what: 'two data centers, 1 Gbit/s and 80 ms between them',
    lines: [INSIDE, OCEAN],
    steps: 160,
    outer: { ...overlapped, quorum: 2 },
    target: 0.97,
  },
  {
    id: 'homes',
    what: 'four homes, 20 Mbit/s down and 5 up',
    lines: homes,
    steps: 160,
    outer: { ...overlapped, quorum: 4 },
  },
  {
    id: 'homes-capped',
    what: 'four homes, each with --max-up 1Mbit/s --max-down 4Mbit/s',
    lines: homes,
    steps: 160,
    outer: { ...overlapped, quorum: 4 },
    join: ['--max-up', '1Mbit/s', '--max-down', '4Mbit/s'],
  },
];

export const links: Section = {
  id: 'links',
  async figures({ short }) {
    const figures: Figure[] = [...(await streamFigures(OCEAN, '1 Gbit/s and 80 ms'))];
    for (const setup of SETUPS) {
      console.error(`${setup.what} …`);
      const { shares, summary, wallS, how } = await measure(short ? { ...setup, steps: setup.steps / 2 } : setup);
      const share = Math.min(...shares);
      const { target } = setup;
      const loss = `validation loss ${summary.validationLoss.after?.toFixed(3)} in ${Math.round(wallS)} s`;
      figures.push({
        id: `planet.links.${setup.id}.computing`,
        value: share,
        unit: 'of the time',
        target: target === undefined ? null : `≥ ${target}`,
        met: target === undefined ? null : share >= target,
        note: `${setup.what}; ${loss}; ${how}`,
      });
    }
    return figures;
  },
};

async function measure({ lines, steps, outer, join = [] }: Setup) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-planet-'));
  const file = path.join(folder, 'links.yaml');
  writeFileSync(
    file,
    JSON.stringify({
      data: path.join(ROOT, 'data/austen/*.txt'),
      model: { layers: 2, width: 64, heads: 4 },
      islands: lines.length,
      inner: { rate: 0.03 },
      outer,
      stop: { steps },
      evaluation: { everyMerges: 1_000, tokens: 4_096 },
      checkpoints: { everyMerges: 1_000 },
    }),
  );
  const { how, coordinator, islands, close } = await openLines(lines);
  const processes: ChildProcess[] = [];
  const run = (place: Place, args: readonly string[]): ChildProcess => {
    const [command, ...commandArgs] = place.at([...MAIN, ...args, '--exit-on-stdin-close']);
    const child = spawn(command!, commandArgs, { stdio: ['pipe', 'pipe', 'inherit'] });
    processes.push(child);
    return child;
  };
  try {
    const runs = path.join(folder, 'runs');
    const open = ['--host', '0.0.0.0', '--port', '0', '--no-lan', '--tls', 'none'];
    const serve = run(coordinator, ['serve', file, '--jsonl', ...open, '--runs', runs]);
    const traces = islands.map((_, i) => path.join(folder, `trace-${i}.json`));
    const exits: Promise<unknown>[] = [];
    let summary: Summary | undefined;
    let beganMs = performance.now();
    for await (const text of createInterface({ input: serve.stdout! })) {
      const line = JSON.parse(text) as ServeLine;
      if (line.kind === 'result') summary = line.summary;
      if (line.kind === 'error') throw new Error(`${line.code}: ${line.what}`);
      if (line.kind !== 'serving') continue;
      beganMs = performance.now();
      for (const [i, island] of islands.entries()) {
        const { host, port } = await island.reach(line.port);
        const url = new URL(line.invitation);
        // Drop the coordinator's alternative addresses, which belong to other islands' links.
        const invitation = /[#&](invitation=.*)$/.exec(url.hash)![1]!;
        const link = `${url.protocol}//${host}:${port}${url.pathname}#${invitation}`;
        const own = ['--threads', '1', '--name', `island-${i}`, '--state', path.join(folder, `island-${i}`), '--quiet'];
        const child = run(island, ['join', link, ...own, '--trace', traces[i]!, ...join]);
        exits.push(new Promise((resolve) => child.once('exit', resolve)));
      }
    }
    const wallS = (performance.now() - beganMs) / 1000;
    await Promise.all(exits);
    if (summary === undefined) throw new Error('the run ended without a result');
    return { shares: traces.map((trace) => computingShare(spansIn(trace))), summary, wallS, how };
  } finally {
    for (const child of processes) child.kill();
    close();
    rmSync(folder, { recursive: true, force: true });
  }
}
