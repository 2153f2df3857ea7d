import type { Int8Weights } from '../../../ml/tensor/int8.ts';
import { countParameters, type ParameterSpec } from '../../../ml/tensor/parameters.ts';
import { ThreadClient } from '../../../util/threads.ts';

/** A thread quantizes this many weights in about the time that the trainer needs to compile its graph. */
const PARAMETERS_PER_THREAD = 250e6;

/**
 * Quantizes tensors of a base file in up to `maxThreads` new threads, which leaves the caller's thread free.
 * @returns the weights by name
 */
export async function quantizeInThreads(
  file: string,
  specs: readonly ParameterSpec[],
  maxThreads: number,
  parametersPerThread = PARAMETERS_PER_THREAD,
): Promise<ReadonlyMap<string, Int8Weights>> {
  const count = Math.min(maxThreads, Math.ceil(countParameters(specs) / parametersPerThread));
  const threads = Array.from(
    { length: count },
    () => new ThreadClient(new URL('./quantize-thread', import.meta.url), 'quantization'),
  );
  const shares = threads.map((): ParameterSpec[] => []);
  for (const spec of specs) shares.reduce((a, b) => (countParameters(b) < countParameters(a) ? b : a)).push(spec);
  try {
    const results = await Promise.all(
      threads.map((thread, i) => thread.call<readonly Int8Weights[]>('quantize', [file, shares[i]])),
    );
    return new Map(shares.flatMap((share, i) => share.map(({ name }, at) => [name, results[i]![at]!] as const)));
  } finally {
    await Promise.all(threads.map((thread) => thread.end()));
  }
}
