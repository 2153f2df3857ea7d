/** Merges a LoRA adapter into one shard of its base, and writes that shard. `model-writer.ts` starts it. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { mergedParameters } from '../../../ml/models/dequantized-base.ts';
import { savedTensors, withoutLora } from '../../../ml/models/hugging-face.ts';
import type { LanguageConfig } from '../../../ml/models/model.ts';
import { originOf } from '../../../ml/models/origin.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import { shardsOf } from '../../../ml/models/shards.ts';
import { layOutSafetensors } from '../../../ml/tensor/safetensors-layout.ts';
import { joinArrays } from '../../../ml/tensor/tensor-source.ts';
import { writePiecesAtomic } from '../../../util/files.ts';
import { answerCalls } from '../../../util/remote-calls.ts';
import { callerPort } from '../../../util/threads.ts';
import { openBase } from '../../config/model-chain.ts';

export interface MergeRequest {
  readonly folder: string;
  readonly dataFolder: string;
  /** Without `baseSha256`, which the caller checks before and after. */
  readonly jobModel: Job['model'];
  readonly model: LanguageConfig;
  readonly trained: ReadonlyMap<string, Float32Array>;
  readonly mergeInto: BaseStorage;
  readonly shardBytes: number;
}

/** @returns the file's SHA-256 in hexadecimal */
function writeShard(request: MergeRequest, name: string): string {
  const { folder, dataFolder, jobModel, model, trained, mergeInto, shardBytes } = request;
  const base = openBase({ model: jobModel }, dataFolder);
  try {
    const parameters = mergedParameters(model, joinArrays(base.parameters, trained), mergeInto);
    const tensors = savedTensors({ origin: originOf(base.parameters), model: withoutLora(model), parameters });
    const hash = createHash('sha256');
    const pieces = Iterator.from(layOutSafetensors(shardsOf(tensors, shardBytes).get(name)!).pieces(true));
    writePiecesAtomic(
      path.join(folder, name),
      pieces.map((piece) => {
        hash.update(piece);
        return piece;
      }),
    );
    return hash.digest('hex');
  } finally {
    base.close();
  }
}

answerCalls(callerPort(), { writeShard }, () => []);
