/** Real processes: how much sooner two islands reach their loss than one. Timings are never stored. */
import type { Figure } from '../common/figures.ts';
import { computingShare, realRun } from '../common/real-run.ts';
import { costOfLoss } from './search.ts';
import type { Study } from './study.ts';

const MIN_SPEEDUP = 1.6;
const LOCAL_LINK = { bitsPerS: 1e10, roundTripMs: 0, loss: 0 };

export async function wallTime(id: string, study: Study, isJudged: boolean): Promise<Figure> {
  const { corpus, tuned } = study.workload;
  const train = async (islands: number, share: number) => {
    const runFile = await study.runFile({ ...tuned, corpus, seed: 1, islands, share });
    const startMs = performance.now();
    const {
      trainedS,
      summary,
      islands: traces,
    } = await realRun(
      runFile,
      Array.from({ length: islands }, () => LOCAL_LINK),
      [],
      true,
    );
    if (summary.status !== 'finished') throw new Error(`the run ended: ${summary.reason}`);
    const loss = summary.validationLoss.after!;
    const busy = traces.map(({ spans }) => (100 * computingShare(spans)).toFixed(0)).join(' and ');
    console.error(
      `  islands ${islands}, length ${share}: ${loss.toFixed(4)} in ${trainedS.toFixed(1)} s, ${busy} % in steps`,
    );
    return { loss, cost: trainedS, otherS: (performance.now() - startMs) / 1_000 - trainedS };
  };
  const two = await train(2, 1);
  const aloneS = await costOfLoss(two.loss, (share) => train(1, share));
  const value = aloneS / two.cost;
  return {
    ...{ id: `scaling.${id}`, value, unit: '×' },
    ...{ target: isJudged ? `≥ ${MIN_SPEEDUP}` : null, met: isJudged ? value >= MIN_SPEEDUP : null },
    note: `${two.cost.toFixed(1)} s against ${aloneS.toFixed(1)} s, without ${two.otherS.toFixed(0)} s to start and end; one seed`,
  };
}
