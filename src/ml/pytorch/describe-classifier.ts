/** Asks `transformers` for the tensors and the image processor of a classifier (`engine/describe_classifier.py`). */
import { createHash } from 'node:crypto';
import path from 'node:path';
import { z } from 'zod';
import type { Scaling } from '../../data/examples.ts';
import type { ImageTransform } from '../../data/images/transform.ts';
import { orUndefined } from '../../util/attempt.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable, withFields } from '../../util/json-file.ts';
import { VERSION } from '../../util/package.ts';
import { stateFolder } from '../../util/state-folder.ts';
import type { Classifier } from '../models/classifier.ts';
import { compactNames } from '../models/classifier.ts';
import { compactShapes } from '../models/tensor-shapes.ts';
import type { JsonObject } from '../models/text-config.ts';
import { EngineChannel } from './engine-channel.ts';
import type { PyTorchChoice } from './engine-choice.ts';
import { forInference } from './pytorch-inference.ts';

export interface DescriptionRequest {
  readonly input: Classifier['input'];
  readonly labels: number;
  readonly config: JsonObject;
  readonly processorFiles: JsonObject;
}

/** For text, `flop` is per token. */
export interface Description extends Omit<Classifier, 'input' | 'labels'> {
  /** The most tokens that a text model reads; 0 if it has no limit. */
  readonly positions?: number;
  readonly transform?: ImageTransform;
  readonly scaling?: Scaling;
}

const storedSchema = withFields<Description>(z.object({ className: z.string(), tensors: z.object({}) }));

/**
 * The answer is cached, because Python takes seconds to start.
 * @throws HelioError HELIO-4006 if `transformers` cannot build the model, and the errors of `findPyTorch`
 */
export async function describeClassifier(
  request: DescriptionRequest,
  findPyTorch: () => Promise<PyTorchChoice>,
): Promise<Description> {
  const key = createHash('sha256')
    .update(JSON.stringify([VERSION, request]))
    .digest('hex');
  const file = path.join(stateFolder(process.env), 'classifiers', `${key}.json`);
  const known = readRebuildable(file, storedSchema);
  if (known !== undefined) return known;
  const channel = new EngineChannel(await findPyTorch());
  try {
    const { header } = await channel.request({ op: 'describe', ...request });
    const description = compacted(header.description as Description);
    // A read-only state folder only costs time at the next start.
    orUndefined(() => writeFileAtomic(file, JSON.stringify(description)));
    return description;
  } catch (error) {
    throw forInference(error);
  } finally {
    await channel.close();
  }
}

function compacted(description: Description): Description {
  const groups = Object.entries(description.tensors);
  const names = groups.flatMap(([, shapes]) => Object.keys(shapes));
  return {
    ...description,
    tensors: Object.fromEntries(groups.map(([group, shapes]) => [group, compactShapes(Object.entries(shapes))])),
    storedNames: compactNames(names, description.storedNames),
  };
}
