import { readdirSync } from 'node:fs';
import { Readable } from 'node:stream';
import { create } from 'tar';
import { encodeGguf } from '../../ml/gguf/gguf.ts';
import { openLanguageModel } from '../../run/checkpoints/trained-model.ts';
import { isModelFile } from '../../run/folder/model-files.ts';
import type { RunSource } from '../../run/views/run-source.ts';
import { HelioError } from '../../util/errors.ts';

/** A checkpoint in an export format. It is streamed, without a copy on disk or in memory. */

export interface Download {
  readonly name: string;
  readonly type: string;
  readonly stream: ReadableStream<Uint8Array>;
}

/** Whether a file belongs to a model in the Hugging Face layout. */
const isDownloadable = (file: string): boolean => isModelFile(file) || /^(preparation\.json|README\.md)$/.test(file);

/** Each download reads a whole model from disk. */
const MAX_CONCURRENT_DOWNLOADS = 4;
let open = 0;

/** @throws HelioError HELIO-1005 if the checkpoint does not exist, HELIO-3006 if too many downloads are in progress */
export async function download(source: RunSource, checkpoint: string, format: 'hf' | 'gguf'): Promise<Download> {
  if (open >= MAX_CONCURRENT_DOWNLOADS)
    throw new HelioError('HELIO-3006', `Too many model downloads are in progress (${open}).`, 'Try again in a minute.');
  const { folder, release } = await source.model(checkpoint);
  open++;
  let isDone = false;
  const done = (): void => {
    if (isDone) return;
    isDone = true;
    open--;
    release();
  };
  const name = `${source.run}-${checkpoint}`;
  try {
    return format === 'hf'
      ? { name: `${name}.tar`, type: 'application/x-tar', stream: toStream(folderAsTar(folder, name), done) }
      : { name: `${name}-f16.gguf`, type: 'application/octet-stream', stream: toStream(asGguf(folder, name), done) };
  } catch (error) {
    done();
    throw error;
  }
}

function folderAsTar(folder: string, name: string): AsyncIterable<Uint8Array> {
  const files = readdirSync(folder).filter(isDownloadable);
  return Readable.from(create({ cwd: folder, prefix: name, portable: true }, files));
}

async function* asGguf(folder: string, name: string): AsyncGenerator<Uint8Array> {
  const trained = openLanguageModel(folder, folder);
  try {
    for (const piece of encodeGguf(trained.model, trained.parameters, trained, name, 'f16')) {
      yield piece;
      // Yield to the event loop so that heartbeats and other requests are handled.
      await new Promise(setImmediate);
    }
  } finally {
    trained.close();
  }
}

/** Wraps `pieces` in a stream with backpressure, and calls `done` when the stream ends. */
function toStream(pieces: AsyncIterable<Uint8Array>, done: () => void): ReadableStream<Uint8Array> {
  const iterator = pieces[Symbol.asyncIterator]();
  return new ReadableStream<Uint8Array>(
    {
      pull: async (controller) => {
        try {
          const next = await iterator.next();
          if (next.done !== true) return controller.enqueue(next.value);
          done();
          controller.close();
        } catch (error) {
          done();
          controller.error(error);
        }
      },
      cancel: async () => {
        await iterator.return?.();
        done();
      },
    },
    { highWaterMark: 1 },
  );
}
