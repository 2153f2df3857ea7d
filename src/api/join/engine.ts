/** Selects a joining island's engine: at its start, for a run that needs PyTorch, and when a GPU appears. */

import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { Terms } from '../../island/core/contract.ts';
import { minParameterCounts } from '../../island/core/memory-need.ts';
import { readTerms } from '../../island/node/federation/read-terms.ts';
import type { NodeIslandOptions } from '../../island/node/run-island.ts';
import { awaitGpu } from '../../ml/engine-choice/late-gpu.ts';
import { type KnownRun, MACHINE, type SelectionContext, selectEngine } from '../../ml/engine-choice/select-engine.ts';
import { readSelection, type Selection } from '../../ml/engine-choice/selection.ts';
import type { IslandHome } from './home.ts';
import type { JoinOptions } from './options.ts';

type Island = Pick<
  NodeIslandOptions,
  | 'name'
  | 'identity'
  | 'invitation'
  | 'software'
  | 'threads'
  | 'data'
  | 'contract'
  | 'routes'
  | 'patienceS'
  | 'log'
  | 'signal'
>;

/** @returns undefined if the island was stopped meanwhile */
export async function firstSelection(
  options: JoinOptions,
  context: SelectionContext,
  island: Island,
): Promise<Selection | undefined> {
  if (options.selected !== undefined) return readSelection(options.selected);
  try {
    return (await selectEngine(options, { ...context, fetchRun: () => fetchRun(island) }))[0];
  } catch (error) {
    if (island.signal.aborted) return undefined;
    throw error;
  }
}

async function fetchRun({ contract, routes, patienceS, log, signal, ...hello }: Island): Promise<KnownRun | undefined> {
  const engine = { device: 'cpu', onProcessor: [] } as const;
  const host = { ...hello, engine, evaluates: false, kind: 'process', say: log } as const;
  const terms = contract ?? (await readTerms(host, { routes, patienceS, log }, signal))?.terms;
  return terms && knownRunOf(terms);
}

function knownRunOf({ job, parameters }: Terms): KnownRun {
  const frozen = minParameterCounts(job as Job)?.frozen ?? 0;
  return { job: job as Job, counts: { trained: parameters, frozen } };
}

/**
 * The selections that `runWithFallback` may ask for. The home learns of each GPU, in order to watch and cap it.
 * @param left aborts when the island has left the run
 */
export function laterSelections(
  first: Selection,
  options: JoinOptions,
  context: SelectionContext,
  home: IslandHome | undefined,
  left: AbortSignal,
) {
  const watchGpu = (chosen: Selection | undefined): Selection | undefined => {
    if (chosen !== undefined) home?.trainsOn?.(chosen);
    return chosen;
  };
  watchGpu(first);
  const findGpu = (job: Job): Promise<Selection | undefined> => {
    const search = { ...context, signal: left, confirm: undefined, run: { job, counts: minParameterCounts(job) } };
    return awaitGpu({
      gpus: () => MACHINE.gpus(context.environment),
      select: async () => (await selectEngine(options, search))[0]!,
      mayTest: () => home?.governor.rest === null,
      signal: left,
    }).then(watchGpu);
  };
  const mayFindGpu = options.site !== undefined && options.selected === undefined && options.device !== 'cpu';
  return {
    awaitGpu: mayFindGpu ? findGpu : undefined,
    selectPyTorch: async (job: Job): Promise<Selection> =>
      watchGpu((await selectEngine(options, { ...context, run: { job, counts: undefined } }))[0])!,
  };
}
