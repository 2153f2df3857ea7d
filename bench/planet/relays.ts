import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { chooseSettings } from '../../src/outer/strategies.ts';
import type { Summary } from '../../src/report/summary.ts';
import { simulateWorld } from '../../src/simulate/simulation.ts';
import type { Figure } from '../figures.ts';
import { CountedPort } from './counted-port.ts';
import type { Section } from './section.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const MAIN = path.join(ROOT, 'src/cli/main.ts');
const LINK = /https?:\/\/[^'"\s]+\/join\/[^'"\s]+/;
const plain = { target: null, met: null } as const;

/** What goes through the coordinator's link with relays and without: thousands of islands in the simulator, and real ones on this machine. */
export const relays: Section = {
  id: 'relays',
  figures: async ({ short }) => [
    ...simulated(short ? 1_000 : 10_000, short ? 8 : 32),
    ...(await real(short ? 8 : 64, short ? 2 : 4)),
  ],
};

/** A model of 135 million parameters, merged three times; islands have 1 Gbit/s, the coordinator 10. */
function simulated(islands: number, regions: number): readonly Figure[] {
  const outer = { ...chooseSettings({ islands, steps: 400, inner: 'muon' }), innerSteps: 10 };
  const link = { upBitsPerS: 1e9, downBitsPerS: 1e9 };
  const world = (behind: number) =>
    simulateWorld({
      run: { outer, steps: 30, parameters: 135e6, tokensPerStep: 8_192, leaseMs: 60_000 },
      host: { upBitsPerS: 10e9, downBitsPerS: 10e9 },
      relays: Array.from({ length: behind }, (_, i) => ({ name: `region-${i}`, ...link, roundTripMs: 100 })),
      islands: Array.from({ length: islands }, (_, i) => ({
        name: `island-${i}`,
        stepMs: 10_000,
        ...link,
        roundTripMs: behind === 0 ? 100 : 5,
        relay: behind === 0 ? undefined : `region-${i % behind}`,
      })),
    });
  return [0, regions].flatMap((behind) => {
    const { hostBytes, endedMs, merges } = world(behind);
    const id = `planet.relays.simulated.${behind === 0 ? 'without' : 'with'}`;
    const note = `${islands} islands, ${behind === 0 ? 'no relay' : `${behind} relays`}, ${merges} merges`;
    return [
      { ...plain, id: `${id}.traffic`, value: (hostBytes.received + hostBytes.sent) / 1e9, unit: 'GB', note },
      { ...plain, id: `${id}.duration`, value: endedMs / 1_000, unit: 's', note: 'of 300 s of training' },
    ];
  });
}

/** Real processes of every kind; several islands share one, for memory's sake. */
async function real(islands: number, regions: number): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const behind of [0, regions]) {
    const { bytes, summary } = await runReal(islands, regions, behind > 0);
    const id = `planet.relays.real.${behind === 0 ? 'without' : 'with'}`;
    const note = `${islands} islands, ${behind === 0 ? 'no relay' : `${behind} relays`}`;
    figures.push(
      { ...plain, id: `${id}.traffic`, value: bytes / 1e6, unit: 'MB', note },
      { ...plain, id: `${id}.loss`, value: summary.validationLoss.after!, unit: 'nats/token', note },
    );
  }
  return figures;
}

const RUN = {
  data: path.join(ROOT, 'data/austen/persuasion.txt'),
  model: { layers: 2, width: 128, heads: 4 },
  tokenizer: { vocabularySize: 512 },
  context: 32,
  batch: 1,
  outer: { innerSteps: 10 },
  stop: { steps: 30 },
  evaluation: { tokens: 4_096, everyMerges: 100 },
  checkpoints: { everyMerges: 100 },
};

async function runReal(
  islands: number,
  groups: number,
  hasRelays: boolean,
): Promise<{ readonly bytes: number; readonly summary: Summary }> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-relays-'));
  const children: ChildProcess[] = [];
  const start = (script: string, args: readonly string[]): ChildProcess => {
    const child = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', script, ...args], {
      cwd: folder,
      env: { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home') },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    children.push(child);
    return child;
  };
  let counted: CountedPort | undefined;
  try {
    writeFileSync(path.join(folder, 'relays.yaml'), JSON.stringify({ ...RUN, islands }));
    const serving = start(MAIN, ['serve', 'relays.yaml', '--port', '0', '--no-lan', '--lease', '120']);
    const own = await linkOf(serving);
    counted = await CountedPort.open(Number(new URL(own).port));
    const link = own.replace(/:\d+\/join/, `:${counted.port}/join`);
    const ended = once(serving, 'close');
    const groupsOf = Array.from({ length: groups }, (_, g) => g);
    const links = await Promise.all(
      groupsOf.map((g) =>
        hasRelays ? linkOf(start(MAIN, ['relay', link, '--name', `region-${g}`, '--port', '0'])) : link,
      ),
    );
    const each = islands / groups;
    for (const g of groupsOf) {
      const names = Array.from({ length: each }, (_, i) => `island-${g * each + i + 1}`);
      start(path.join(import.meta.dirname, 'many-islands.ts'), [links[g]!, path.join(folder, 'islands'), ...names]);
    }
    const [status] = (await ended) as [number | null];
    if (status !== 0) throw new Error(`the run ended with ${status}`);
    const summary = JSON.parse(readFileSync(path.join(folder, 'runs/relays/summary.json'), 'utf8')) as Summary;
    return { bytes: counted.bytes, summary };
  } finally {
    counted?.close();
    for (const child of children) child.kill('SIGKILL');
    rmSync(folder, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 });
  }
}

/** The link that a command prints, for people or as its result. */
async function linkOf({ stdout, stderr }: ChildProcess): Promise<string> {
  const found = [stdout!, stderr!].map(async (stream) => {
    for await (const line of createInterface({ input: stream })) {
      const link = LINK.exec(line)?.[0];
      if (link === undefined) continue;
      stream.resume();
      return link;
    }
    throw new Error('a command ended without a link');
  });
  return Promise.any(found);
}
