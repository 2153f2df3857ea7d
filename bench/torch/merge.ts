import { type Figure, median } from '../common/figures.ts';
import { type Link, ThrottledLink } from '../common/throttle.ts';
import { LINK, overlapped } from '../network/link.ts';
import { hosted, program, pythonIsland } from './hosted.ts';

/** Output of python/bench/merge.py. */
interface Merges {
  readonly parameters: number;
  /** Fraction of time spent in training steps. */
  readonly share: number;
  readonly mergesS: readonly number[];
}

const MIN_SHARE = 0.97;
const UNLIMITED: Link = { bitsPerS: 1e11, roundTripMs: 0, loss: 0 };
const rounds = { upCodec: 'int4', downCodec: 'int4' };

/**
 * Merge latency of a large model, and compute utilization when merges overlap training. Steps take a fixed time with an
 * idle CPU, as on a GPU.
 */
export async function merge(python: string, short: boolean): Promise<readonly Figure[]> {
  const matrices = short ? 4 : 24;
  const setups = [
    { id: 'loopback', link: undefined, stepS: 0.5, steps: 12, outer: { ...rounds, innerSteps: 4 } },
    // A long grace period, because by default an island resumes training after a timeout.
    { id: 'thin-link', link: LINK, stepS: 0.5, steps: 4, outer: { ...rounds, innerSteps: 2, graceS: 600 } },
    {
      id: 'thin-link-overlapped',
      link: LINK,
      stepS: short ? 0.25 : 1,
      steps: 80,
      outer: { ...overlapped, quorum: 1, graceS: 0 },
    },
  ];
  const figures: Figure[] = [];
  for (const { id, link, stepS, steps, outer } of setups) {
    console.error(`merge: ${id}, ${steps} steps of ${stepS} s …`);
    const found = await measured(python, [String(matrices), String(stepS)], link, {
      model: { architecture: 'external' },
      islands: 1,
      outer,
      stop: { steps },
    });
    const what = `${(found.parameters / 1e6).toFixed(0)} M parameters, int4${link === undefined ? '' : ', 20 Mbit/s, 80 ms, 1 % loss'}`;
    figures.push({
      id: `torch.merge.${id}.stands-still`,
      value: median(found.mergesS),
      unit: 's',
      target: null,
      met: null,
      note: `${what}; ${found.mergesS.length === 1 ? 'one merge' : `median of ${found.mergesS.length} merges`}`,
    });
    if (outer.innerSteps !== overlapped.innerSteps) continue;
    figures.push({
      id: `torch.merge.${id}.computing`,
      value: 100 * found.share,
      unit: '% of the time',
      target: `≥ ${100 * MIN_SHARE} %`,
      met: found.share >= MIN_SHARE,
      note: `four fragments, each merged every ${outer.innerSteps} steps of ${stepS} s, synthetic`,
    });
  }
  return figures;
}

async function measured(python: string, size: readonly string[], link: Link | undefined, run: object): Promise<Merges> {
  let throttled: ThrottledLink | undefined;
  try {
    const { said } = await hosted(
      run,
      async (invitation, folder) => {
        const url = new URL(invitation);
        throttled = await ThrottledLink.open(UNLIMITED, { host: url.hostname, port: Number(url.port) });
        if (link !== undefined) url.port = String(throttled.port);
        return [pythonIsland(python, [program('merge'), ...size], { invitation: url.href, folder })];
      },
      // Throttle only once training starts: the initial download would take minutes and is not measured here.
      (record) => {
        if (record.kind === 'phase' && record.phase === 'training' && link !== undefined) throttled?.change(link);
      },
    );
    return JSON.parse(said[0]!) as Merges;
  } finally {
    throttled?.close();
  }
}
