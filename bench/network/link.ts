import { type Figure, median, publish } from '../common/figures.ts';
import { computingShare, realRun, smallRun } from '../common/real-run.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { type Link, WINDOW_MS } from '../common/throttle.ts';

/**
 * Compute utilization of islands on slow links, with real processes and a throttling proxy per island. It is read from
 * the islands' traces (`heliotrope join --trace`).
 */

/** A typical home uplink. */
export const LINK: Link = { bitsPerS: 20e6, roundTripMs: 80, loss: 0.01 };
const ISLANDS = 2;

/** Overlaps communication with computation. */
export const overlapped = {
  strategy: 'decoupled',
  innerSteps: 40,
  fragments: 4,
  overlapSteps: 25,
  upCodec: 'int4',
  downCodec: 'int4',
};
const SETUPS = [
  // The default without an `outer` section: for 240 steps, int2 and 5 steps per round, overlapped on this link.
  { id: 'default', steps: 240, outer: {} },
  // The length of the quality comparison, with 10 steps per round.
  { id: 'default-long', steps: 1600, outer: {} },
  { id: 'default-blocking', steps: 240, outer: { adaptiveOverlap: false } },
  { id: 'decoupled', steps: 240, outer: { ...overlapped, quorum: 2, graceS: 5 } },
  {
    id: 'streaming',
    steps: 240,
    outer: { ...overlapped, strategy: 'streaming', fragmentation: 'balanced', upCodec: 'e3m0' },
  },
  {
    id: 'one-step-delay',
    steps: 240,
    outer: {
      strategy: 'dilocox',
      innerSteps: 40,
      rate: 0.5,
      momentum: 0,
      overlapSteps: 30,
      upCodec: 'int4',
      downCodec: 'int4',
    },
  },
  { id: 'rounds', steps: 240, outer: { innerSteps: 40, upCodec: 'int4', downCodec: 'int4' } },
  // Data-parallel baseline: a blocking float32 upload and download in every step.
  { id: 'every-step', steps: 24, outer: { strategy: 'fedavg', innerSteps: 1 } },
] as const;

export async function link({ short, json, only }: BenchOptions): Promise<boolean> {
  const setups = chosen(SETUPS, only);
  if (setups === undefined) return false;
  const startedAt = new Date();
  const figures: Figure[] = [];
  for (const setup of setups) {
    const steps = short ? Math.max(8, setup.steps / 3) : setup.steps;
    console.error(`${setup.id}: ${steps} steps on ${ISLANDS} islands …`);
    const { share, stepMs, up, summary } = await measure(steps, setup.outer);
    const target = ['every-step', 'rounds', 'default-blocking'].includes(setup.id) ? null : 0.97;
    const seconds = (up.length * WINDOW_MS) / 1000;
    const total = up.reduce((sum, bytes) => sum + bytes, 0);
    const megabits = (bytes: number, s: number): number => (8 * bytes) / s / 1e6;
    const id = `link.${setup.id}`;
    figures.push(
      {
        id: `${id}.computing`,
        value: share,
        unit: 'of the time',
        target: target === null ? null : `≥ ${target}`,
        met: target === null ? null : share >= target,
        note: `${(summary.parameters / 1e6).toFixed(2)} M parameters, ${steps} steps, ${summary.merges} merges; 20 Mbit/s, 80 ms, 1 % packet loss; validation loss ${summary.validationLoss.after?.toFixed(3)}`,
      },
      {
        id: `${id}.step`,
        value: stepMs,
        unit: 'ms',
        target: null,
        met: null,
        note: 'median; a slower CPU raises the share of time computing',
      },
      { id: `${id}.mean-up`, value: megabits(total, seconds), unit: 'Mbit/s', target: null, met: null, note: '' },
      {
        id: `${id}.peak-up`,
        value: megabits(Math.max(...up), WINDOW_MS / 1000),
        unit: 'Mbit/s',
        target: null,
        met: null,
        note: `in ${WINDOW_MS} ms`,
      },
    );
  }
  publish('link', startedAt, figures, json);
  return true;
}

async function measure(steps: number, outer: object) {
  const { islands, summary } = await realRun(
    smallRun(steps, outer),
    Array.from({ length: ISLANDS }, () => LINK),
  );
  const stepMs = median(
    islands.flatMap(({ spans }) => spans.flatMap(({ name, tookMs }) => (name === 'step' ? tookMs : []))),
  );
  const share = Math.min(...islands.map(({ spans }) => computingShare(spans)));
  return { share, stepMs, up: islands[0]!.up, summary };
}
