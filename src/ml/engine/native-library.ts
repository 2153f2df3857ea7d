/** Loads ONNX Runtime's native library, and explains load failures. */
import { createRequire } from 'node:module';
import type * as OnnxRuntime from 'onnxruntime-node';
import { findOnnxRuntime, ONNX_PLATFORMS } from '../../../bin/runtime.mjs';
import { HelioError } from '../../util/errors.ts';
import { loadNative } from '../../util/native-calls.ts';

type Library = typeof OnnxRuntime;

const ELSEWHERE = 'This machine can still host a run (`heliotrope serve`) and join one in a browser.';

function load(): Library | HelioError {
  const platform = `${process.platform}-${process.arch}`;
  if (platform === 'darwin-x64')
    return new HelioError(
      'HELIO-2003',
      'ONNX Runtime has no binary for Intel Macs (darwin-x64), so this machine cannot train or run models in Node.',
      `${ELSEWHERE} To train here, use the Docker image. On Apple silicon, install the arm64 build of Node.`,
    );
  if (!ONNX_PLATFORMS.includes(platform))
    return new HelioError(
      'HELIO-2003',
      `ONNX Runtime has no binary for ${platform}, only for ${ONNX_PLATFORMS.join(', ')}.`,
      ELSEWHERE,
    );
  const folder = findOnnxRuntime();
  if (folder === undefined)
    return new HelioError(
      'HELIO-2003',
      'ONNX Runtime is not installed.',
      'Run `heliotrope doctor` while the npm registry is reachable: the command downloads it.',
    );
  try {
    return createRequire(import.meta.url)(folder) as Library;
  } catch (cause) {
    return new HelioError(
      'HELIO-2003',
      `ONNX Runtime in ${folder} does not load: ${String(cause instanceof Error ? cause.message : cause).split('\n')[0]}`,
      `${
        process.platform === 'win32'
          ? 'Install the Microsoft Visual C++ Redistributable'
          : 'On Linux it needs glibc, which Alpine lacks'
      }. If its files are damaged, install Heliotrope again.`,
      { cause },
    );
  }
}

// Loaded on import, so that the main thread holds the library before a worker thread does.
const loaded = loadNative(load);
const backends = loaded instanceof HelioError ? [] : loadNative(loaded.listSupportedBackends);

/** Why ONNX Runtime cannot be used on this machine; undefined when it can. */
export const onnxRuntimeError = (): HelioError | undefined => (loaded instanceof HelioError ? loaded : undefined);

/** @throws HelioError HELIO-2003 if ONNX Runtime cannot be used on this machine */
export function onnxRuntime(): Library {
  if (loaded instanceof HelioError) throw loaded;
  return loaded;
}

/** The execution providers that the library knows. @throws HelioError HELIO-2003 as {@link onnxRuntime} does */
export function onnxBackends(): ReturnType<Library['listSupportedBackends']> {
  onnxRuntime();
  return backends;
}
