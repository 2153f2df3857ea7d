import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { RunState } from '../../../src/coordinator/core/state.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import type { KeptModel } from '../../../src/coordinator/run/checkpoints/best-model.ts';
import { chooseResult } from '../../../src/coordinator/run/faults/choose-result.ts';
import { reportUndecided } from '../../../src/coordinator/run/faults/earlier-model.ts';
import { NotFiniteError, withMeasuredLoss } from '../../../src/coordinator/run/faults/measured-loss.ts';
import { type Example, evaluate, PARAMETERS } from './network.ts';
import type { SimulatedSetup } from './run-files.ts';
import { type SimulatedHost, weightsOf } from './simulated-host.ts';

/** The file has one float32 tensor, which follows its header. */
const weightsIn = (file: string): Float32Array =>
  new Float32Array(new Uint8Array(readFileSync(file).subarray(-4 * PARAMETERS)).buffer);

/**
 * The model, loss and warnings with which the product ends a run.
 * @param heldOut the host's validation data, if it has any
 * @param failures the number of its first measurements that fail
 */
export async function deliver(
  { settings, prepared }: SimulatedSetup,
  host: SimulatedHost,
  state: RunState,
  heldOut: readonly Example[] | undefined,
  failures = 0,
) {
  let calls = 0;
  const measure = async ({ parameters }: KeptModel) => {
    if (heldOut === undefined) throw new Error('the host has no validation data');
    if (++calls <= failures) throw new Error('this host lacks the memory');
    const { loss } = evaluate(weightsOf(parameters), heldOut);
    // A real host computes in float32.
    if (!Number.isFinite(Math.fround(loss))) throw new NotFiniteError('the model has no finite output');
    return { loss };
  };
  const run = { settings, state };
  const readLast = async () => new Map([['weights', host.weights()]]);
  const kept = await chooseResult(run, prepared, host.bestModel, readLast, measure);
  const validationLoss = { before: state.firstLoss, after: kept.validated?.loss ?? state.lastLoss };
  const given = { validationLoss, perplexity: null, accuracy: null, islandDetails: [] } as unknown as Summary;
  const summary = await withMeasuredLoss(given, run, kept, () => measure(kept));
  const { sitesWarning: warning } = await reportUndecided({ prepared, folder: host.folder }, host, run, kept, () => {});
  const file = path.join(host.folder, 'earlier-model', 'model.safetensors');
  const earlierModel = existsSync(file) ? weightsIn(file) : undefined;
  return {
    weights: weightsOf(kept.parameters),
    isEarlier: kept.validated !== undefined,
    summary,
    warning,
    earlierModel,
  };
}
