import type { RunState } from '../../../src/coordinator/core/state.ts';
import type { Summary } from '../../../src/report/summary.ts';
import type { KeptModel } from '../../../src/run/checkpoints/best-model.ts';
import { confirmingModel, withConfirmedLoss } from '../../../src/run/lifecycle/confirmed-loss.ts';
import { writeEarlierModel } from '../../../src/run/lifecycle/earlier-model.ts';
import { type Example, evaluate } from './network.ts';
import type { SimulatedSetup } from './run-files.ts';
import { type SimulatedHost, weightsOf } from './simulated-host.ts';

/**
 * The model, loss and warnings with which the product ends a run.
 * @param heldOut the host's validation data, if it has any
 */
export async function deliver(
  { settings, prepared }: SimulatedSetup,
  host: SimulatedHost,
  state: RunState,
  heldOut: readonly Example[] | undefined,
) {
  const measure = async ({ parameters }: KeptModel) => {
    if (heldOut === undefined) throw new Error('the host has no validation data');
    return { loss: evaluate(weightsOf(parameters), heldOut).loss };
  };
  const [run, say] = [{ settings, state }, () => {}];
  const earlier = await host.bestModel.result(prepared, state, confirmingModel(run, measure, say));
  const kept = earlier ?? { parameters: new Map([['weights', host.weights()]]) };
  const validationLoss = { before: state.firstLoss, after: earlier?.validated?.loss ?? state.lastLoss };
  const given = { validationLoss, perplexity: null, accuracy: null, islandDetails: [] } as unknown as Summary;
  const summary = await withConfirmedLoss(given, run, kept, () => measure(kept));
  const warning = await writeEarlierModel({ prepared, folder: host.folder }, host, state, earlier, say);
  return { weights: weightsOf(kept.parameters), isEarlier: earlier !== undefined, summary, warning };
}
