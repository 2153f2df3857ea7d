import type { IslandView } from '../../api/schemas/islands.ts';
import type { RlView } from '../../api/schemas/rl.ts';
import { roleSchema } from '../../exchange/protocol/rl.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { mean, type StepRecord } from '../features/rl/groups.ts';
import type { RunStore } from '../store/run-store.ts';

/** The dashboard's data for a live or ended run. */

interface Source {
  readonly job: Job;
  readonly history: Pick<RunStore, 'records'>;
  islands(): readonly IslandView[];
}

const MAX_ROWS = 500;

/** The latest held-out reward: null before the first validation, and undefined for other kinds of runs. */
export async function heldOutRewardOf({ job, history }: Source): Promise<number | null | undefined> {
  if (runKindOf(job).name !== 'rl') return undefined;
  const [latest] = await history.records({ kinds: ['rl-validation'], most: 1 });
  return latest?.record.kind === 'rl-validation' ? latest.record.reward : null;
}

export async function rlViewOf(source: Source): Promise<RlView | null> {
  const { job, history } = source;
  const runKind = runKindOf(job);
  if (runKind.name !== 'rl') return null;
  const read = async (kind: 'rl-step' | 'rl-validation') =>
    (await history.records({ kinds: [kind] })).map(({ record }) => record);
  const steps = (await read('rl-step')).filter((record) => record.kind === 'rl-step');
  // A version is validated again if the coordinator crashed before it logged the result.
  const all = (await read('rl-validation')).filter((record) => record.kind === 'rl-validation');
  const validations = [...new Map(all.map((record) => [record.runStep, record])).values()];
  const first = validations.length > 1 && validations[0]!.version === 0 ? validations[0]!.samples : [];
  const islands = source.islands();
  return {
    maxStaleness: runKind.rl.maxStaleness,
    steps: stepColumns(steps),
    heldOut: { step: validations.map(({ runStep }) => runStep), reward: validations.map(({ reward }) => reward) },
    samples: (validations.at(-1)?.samples ?? []).map((sample) => ({
      ...sample,
      before: first.find(({ prompt }) => prompt === sample.prompt)?.completion ?? null,
    })),
    roles: roleSchema.options.map((role) => {
      const own = islands.filter(({ machine }) => machine?.role === role);
      const sum = (value: (island: IslandView) => number): number =>
        own.reduce((total, each) => total + value(each), 0);
      return {
        role,
        islands: own.length,
        working: sum(({ status }) => Number(status === 'training')),
        tokens: sum(({ tokens }) => tokens),
        energyWh: sum(({ energy }) => energy.totalWh),
        gCO2e: sum(({ energy }) => energy.attributionalG),
      };
    }),
  };
}

function stepColumns(steps: readonly StepRecord[]): RlView['steps'] {
  const span = (steps.at(-1)?.runStep ?? 0) - (steps[0]?.runStep ?? 0);
  const width = Math.max(1, Math.ceil(span / MAX_ROWS));
  const rows = [...Map.groupBy(steps, ({ runStep }) => width * Math.floor(runStep / width))].sort(([a], [b]) => a - b);
  const column = (value: (step: StepRecord) => number): number[] => rows.map(([, some]) => mean(some.map(value)));
  return {
    step: rows.map(([step]) => step),
    reward: column(({ reward }) => reward),
    completionTokens: column(({ completionTokens }) => completionTokens),
    staleness: column(({ staleness }) => staleness),
    kl: rows.map(([, some]) => (some.every(({ kl }) => kl !== null) ? mean(some.map(({ kl }) => kl!)) : null)),
    samplerKl: column(({ samplerKl }) => samplerKl),
  };
}
