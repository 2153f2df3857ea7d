import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { type Figure, median } from '../common/figures.ts';
import { realRun, smallRun } from '../common/real-run.ts';
import type { Section } from '../common/sections.ts';
import type { Link } from '../common/throttle.ts';
import { predict, type RunProfile, runProfileOf } from './prediction.ts';

export const INT4 = { upCodec: 'int4', downCodec: 'int4' } as const;
/** A home link, slow enough that bandwidth rather than CPU load dominates an exchange. */
const HOME: Link = { bitsPerS: 10e6, roundTripMs: 80, loss: 0 };

export interface Setup {
  readonly id: string;
  readonly steps: number;
  readonly outer: object;
}

const SETUPS: readonly Setup[] = [
  { id: 'rounds', steps: 120, outer: { innerSteps: 20, ...INT4 } },
  {
    id: 'decoupled',
    steps: 120,
    outer: { strategy: 'decoupled', innerSteps: 40, fragments: 4, overlapSteps: 25, quorum: 2, graceS: 5, ...INT4 },
  },
  { id: 'every-step', steps: 12, outer: { strategy: 'fedavg', innerSteps: 1 } },
];
const MAX_ERROR = 0.05;

/** Simulator accuracy: compares small real runs with their simulations. */
export const simulatorAccuracy: Section = {
  id: 'simulator-accuracy',
  figures: async ({ short }) => {
    const figures: Figure[] = [];
    for (const setup of SETUPS) {
      const compared: Compared[] = [];
      for (let time = 0; time < (short ? 1 : 3); time++) compared.push(await compare(setup));
      figures.push(...figuresOf(setup.id, compared));
    }
    return figures;
  },
};

export interface Compared {
  readonly real: RunProfile;
  readonly simulated: RunProfile;
}

/** Trains two real islands, then simulates the same run. */
export async function compare({ steps, outer }: Setup): Promise<Compared> {
  const links = [HOME, HOME];
  const file = smallRun(steps, outer);
  const run = await realRun(file, links);
  const job = resolveJob(parseRunFile(JSON.stringify({ ...file, islands: links.length }), 'accuracy'), 'accuracy');
  const { parameters } = run.summary;
  const tokensPerStep = job.batch * job.context;
  return {
    real: runProfileOf(run, job.outer.fragments),
    simulated: predict(run, { outer: job.outer, steps, parameters, tokensPerStep, links }),
  };
}

const MEASURES = ['seconds', 'computing', 'upBytes', 'merges', 'tokens'] as const;

/** Prediction error: absolute for the compute fraction, relative for all other metrics. */
export const predictionErrorOf = ({ real, simulated }: Compared, measure: (typeof MEASURES)[number]): number =>
  Math.abs(simulated[measure] - real[measure]) / (measure === 'computing' ? 1 : real[measure]);

function figuresOf(id: string, compared: readonly Compared[]): readonly Figure[] {
  return MEASURES.map((measure) => {
    const off = median(compared.map((each) => predictionErrorOf(each, measure)));
    const { real, simulated } = compared[0]!;
    return {
      id: `planet.right.${id}.${measure}`,
      value: 100 * off,
      unit: '% error',
      target: `≤ ${100 * MAX_ERROR} %`,
      met: off <= MAX_ERROR,
      note: `${Number(simulated[measure].toPrecision(4))} simulated, ${Number(real[measure].toPrecision(4))} real`,
    };
  });
}
