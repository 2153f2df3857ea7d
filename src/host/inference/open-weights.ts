import path from 'node:path';
import { openBase as openJobBase, openModel } from '../../coordinator/config/model-chain.ts';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { readModel } from '../../coordinator/run/checkpoints/run-checkpoint.ts';
import { reopenRun } from '../../coordinator/run/checkpoints/run-description.ts';
import { defaultBaseOf, writeCheckpointModel } from '../../coordinator/run/checkpoints/save-model.ts';
import { withTrained } from '../../coordinator/run/prepare/parameters.ts';
import { FileBlobs } from '../../coordinator/store/file-blobs.ts';
import { withDequantizedBase } from '../../ml/models/dequantized-base.ts';
import { type ModelConfig, parametersOf } from '../../ml/models/model.ts';
import { initializeParameter, type ParameterArrays } from '../../ml/tensor/parameters.ts';
import { BLOBS, type RunDescription, type Weights } from './tasks.ts';

/** Opens a run's final model, its base or one of its checkpoints, in the inference process. */

export interface OpenedWeights {
  readonly model: ModelConfig;
  readonly parameters: ParameterArrays;
  close(): void;
}

/** A checkpoint keeps its adapters unmerged, so that a large base is neither rewritten nor held twice. */
export async function openRunWeights(weights: Weights, scratch: string): Promise<OpenedWeights> {
  if (weights.kind === 'final') return openModel(weights.folder);
  if (weights.kind === 'base') return openBase(weights.folder, weights.run);
  const { prepared, close } = reopenRun(weights.run, weights.folder);
  try {
    const trained = await readModel(blobsIn(scratch), weights.blobs, prepared.fragments);
    const parameters = withDequantizedBase(
      prepared.model!,
      withTrained(prepared, trained),
      defaultBaseOf(prepared.job),
    );
    return { model: prepared.model!, parameters, close };
  } catch (error) {
    close();
    throw error;
  }
}

/** The folder with the trained model. A checkpoint is first written to the empty folder `spare`. */
export async function modelFolder(weights: Weights, scratch: string, spare: string): Promise<string> {
  if (weights.kind !== 'checkpoint') return weights.folder;
  const { prepared, close } = reopenRun(weights.run, weights.folder);
  await writeCheckpointModel(spare, prepared, blobsIn(scratch), weights.blobs).finally(close);
  return spare;
}

const blobsIn = (scratch: string): FileBlobs => new FileBlobs(path.join(scratch, BLOBS));

/** The pretrained model, or the seeded initial weights of a model that was trained from scratch. */
function openBase(folder: string, live: RunDescription | undefined): OpenedWeights {
  const job = live?.job ?? storedJobOf(folder);
  if (job.model.base !== undefined) return openJobBase(job, live?.dataFolder ?? folder);
  const model = live?.model ?? savedConfig(folder);
  const initial = parametersOf(model).map((spec, i) => [spec.name, initializeParameter(spec, i, job.seed)] as const);
  return { model, parameters: new Map(initial), close: () => {} };
}

function savedConfig(folder: string): ModelConfig {
  const { model, close } = openModel(folder);
  close();
  return model;
}
