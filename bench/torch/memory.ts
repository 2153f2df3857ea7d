import { readdirSync, readFileSync } from 'node:fs';
import type { Figure } from '../common/figures.ts';
import { hosted, program, pythonIsland, type Started } from './hosted.ts';

/** Memory polling interval. */
const EVERY_MS = 50;

/** Memory overhead of an island (both its processes) relative to the same training loop without a run. */
export async function memory(python: string, short: boolean): Promise<readonly Figure[]> {
  const width = short ? 256 : 768;
  const watch = async (island: Started) => {
    const peak = peakBytes(island.child.pid!, island.said);
    return { parameters: Number(await island.said), bytes: await peak };
  };
  console.error('memory: standalone loop …');
  const alone = await watch(pythonIsland(python, [program('memory'), String(width)]));
  console.error('memory: loop as an island …');
  let inside: ReturnType<typeof watch> | undefined;
  const run = { model: { architecture: 'external' }, islands: 1, outer: { innerSteps: 2 }, stop: { steps: 6 } };
  await hosted(run, async (invitation, folder) => {
    const island = pythonIsland(python, [program('memory'), String(width)], { invitation, folder });
    inside = watch(island);
    inside.catch(() => undefined);
    return [island];
  });
  const { bytes, parameters } = await inside!;
  const each = (part: number): number => part / parameters;
  return [
    {
      id: 'torch.memory.added',
      value: each(bytes - alone.bytes),
      unit: 'bytes per parameter',
      target: null,
      met: null,
      note: `${each(bytes).toFixed(1)} vs. ${each(alone.bytes).toFixed(1)}; ${(parameters / 1e6).toFixed(0)} M parameters, AdamW, int4`,
    },
  ];
}

/** Peak proportional set size of a process and its children, so that shared pages count once. */
async function peakBytes(pid: number, ended: Promise<unknown>): Promise<number> {
  let [peak, isOver] = [0, false];
  const over = ended.finally(() => {
    isOver = true;
  });
  while (!isOver) {
    peak = Math.max(peak, proportionalBytes(pid));
    await Promise.race([over, new Promise((resolve) => setTimeout(resolve, EVERY_MS))]);
  }
  return peak;
}

function proportionalBytes(pid: number): number {
  try {
    const pss = /^Pss:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8'));
    const children = readdirSync(`/proc/${pid}/task`).flatMap((thread) =>
      readFileSync(`/proc/${pid}/task/${thread}/children`, 'utf8').split(' ').filter(Boolean),
    );
    return 1024 * Number(pss![1]) + children.reduce((sum, child) => sum + proportionalBytes(Number(child)), 0);
  } catch {
    // The process has exited.
    return 0;
  }
}
