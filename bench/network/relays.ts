import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { chooseSettings } from '../../src/outer/strategies.ts';
import type { Summary } from '../../src/report/summary.ts';
import { simulateWorld } from '../../src/simulate/simulation.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { CountedPort } from './counted-port.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const MAIN = path.join(ROOT, 'src/cli/main.ts');
const LINK = /https?:\/\/[^'"\s]+\/join\/[^'"\s]+/;
const plain = { target: null, met: null } as const;

/** Coordinator traffic with and without relays: thousands of simulated islands, and real islands on this machine. */
export const relays: Section = {
  id: 'relays',
  figures: async ({ short }) => [
    ...simulated(short ? 1_000 : 10_000, short ? 8 : 32),
    ...(await real(short ? 8 : 64, short ? 2 : 4)),
  ],
};

/** Three merges of a 135 M-parameter model. Islands have 1 Gbit/s, and the coordinator 10 Gbit/s. */
function simulated(islands: number, regions: number): readonly Figure[] {
  const outer = { ...chooseSettings({ islands, steps: 400, inner: 'muon' }), innerSteps: 10 };
  const link = { upBitsPerS: 1e9, downBitsPerS: 1e9 };
  const world = (relayCount: number) =>
    simulateWorld({
      run: { outer, steps: 30, parameters: 135e6, tokensPerStep: 8_192, leaseMs: 60_000 },
      host: { upBitsPerS: 10e9, downBitsPerS: 10e9 },
      relays: Array.from({ length: relayCount }, (_, i) => ({ name: `region-${i}`, ...link, roundTripMs: 100 })),
      islands: Array.from({ length: islands }, (_, i) => ({
        name: `island-${i}`,
        stepMs: 10_000,
        ...link,
        roundTripMs: relayCount === 0 ? 100 : 5,
        relay: relayCount === 0 ? undefined : `region-${i % relayCount}`,
      })),
    });
  return [0, regions].flatMap((relayCount) => {
    const { hostBytes, endedMs, merges } = world(relayCount);
    const id = `planet.relays.simulated.${relayCount === 0 ? 'without' : 'with'}`;
    const note = `${islands} islands, ${relayCount === 0 ? 'no relay' : `${relayCount} relays`}, ${merges} merges`;
    return [
      { ...plain, id: `${id}.traffic`, value: (hostBytes.received + hostBytes.sent) / 1e9, unit: 'GB', note },
      { ...plain, id: `${id}.duration`, value: endedMs / 1_000, unit: 's', note: 'for 300 s of training' },
    ];
  });
}

/** Real coordinator, relay and island processes. Several islands share a process to save memory. */
async function real(islands: number, regions: number): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const relayCount of [0, regions]) {
    const { bytes, summary } = await runReal(islands, regions, relayCount > 0);
    const id = `planet.relays.real.${relayCount === 0 ? 'without' : 'with'}`;
    const note = `${islands} islands, ${relayCount === 0 ? 'no relay' : `${relayCount} relays`}`;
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
    const serving = start(MAIN, ['serve', 'relays.yaml', '--port', '0', '--no-lan', '--heartbeat-timeout', '120']);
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
    if (status !== 0) throw new Error(`the coordinator exited with ${status}`);
    const summary = JSON.parse(readFileSync(path.join(folder, 'runs/relays/summary.json'), 'utf8')) as Summary;
    return { bytes: counted.bytes, summary };
  } finally {
    counted?.close();
    for (const child of children) child.kill('SIGKILL');
    rmSync(folder, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 });
  }
}

/** Returns the first invitation link that a command prints on stdout or stderr. */
async function linkOf({ stdout, stderr }: ChildProcess): Promise<string> {
  const found = [stdout!, stderr!].map(async (stream) => {
    for await (const line of createInterface({ input: stream })) {
      const link = LINK.exec(line)?.[0];
      if (link === undefined) continue;
      stream.resume();
      return link;
    }
    throw new Error('a command exited without printing an invitation link');
  });
  return Promise.any(found);
}
