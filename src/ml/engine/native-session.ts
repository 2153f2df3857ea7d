import type { InferenceSession } from 'onnxruntime-common';
import { callNative } from '../../util/native-calls.ts';
import { onnxRuntime } from './native-library.ts';

/** A session of ONNX Runtime's Node binding that may be used in a worker thread (`native-calls.ts`). */
export interface NativeSession extends Pick<InferenceSession, 'inputNames' | 'outputNames' | 'release'> {
  run(feeds: InferenceSession.FeedsType, fetches?: InferenceSession.FetchesType): Promise<InferenceSession.ReturnType>;
  /** `void` admits the binding's own sessions, which callers of `WebGpuMemory` may supply. */
  endProfiling(): Promise<void> | void;
}

export async function createSession(
  model: Uint8Array,
  options: InferenceSession.SessionOptions,
): Promise<NativeSession> {
  return guarded(await callNative(() => onnxRuntime().InferenceSession.create(model, options)));
}

/** A function of its own, so that its closures do not keep the serialized model alive. */
const guarded = (session: InferenceSession): NativeSession => ({
  inputNames: session.inputNames,
  outputNames: session.outputNames,
  run: (feeds, fetches) => callNative(() => (fetches ? session.run(feeds, fetches) : session.run(feeds))),
  endProfiling: () => callNative(async () => session.endProfiling()),
  release: () => callNative(() => session.release()),
});
