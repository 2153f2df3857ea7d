import { readdirSync } from 'node:fs';
import { Readable } from 'node:stream';
import { create } from 'tar';
import { encodeGguf } from '../../ml/models/gguf.ts';
import { openLanguageModel } from '../../run/checkpoints/trained-model.ts';
import { isOfModel } from '../../run/folder/model-files.ts';
import type { RunSource } from '../../run/views/run-source.ts';
import { HelioError } from '../../util/errors.ts';

/** A checkpoint as other programs take it, written as it is read: no copy of a model is made, on disk or in memory. */

export interface Download {
  readonly name: string;
  readonly type: string;
  readonly stream: ReadableStream<Uint8Array>;
}

/** What belongs to a model in Hugging Face's layout. */
const isShown = (file: string): boolean => isOfModel(file) || /^(preparation\.json|README\.md)$/.test(file);

/** Each reads a model from the disk. */
const MOST_AT_ONCE = 4;
let open = 0;

/** @throws HelioError HELIO-1005 when there is no such checkpoint, HELIO-3006 when many are being downloaded */
export async function download(source: RunSource, checkpoint: string, format: 'hf' | 'gguf'): Promise<Download> {
  if (open >= MOST_AT_ONCE)
    throw new HelioError('HELIO-3006', `${open} models are being downloaded.`, 'Come again in a minute.');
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
      ? { name: `${name}.tar`, type: 'application/x-tar', stream: closing(folderAsTar(folder, name), done) }
      : { name: `${name}-f16.gguf`, type: 'application/octet-stream', stream: closing(asGguf(folder, name), done) };
  } catch (error) {
    done();
    throw error;
  }
}

function folderAsTar(folder: string, name: string): AsyncIterable<Uint8Array> {
  const files = readdirSync(folder).filter(isShown);
  return Readable.from(create({ cwd: folder, prefix: name, portable: true }, files));
}

async function* asGguf(folder: string, name: string): AsyncGenerator<Uint8Array> {
  const trained = openLanguageModel(folder, folder);
  try {
    for (const piece of encodeGguf(trained.model, trained.parameters, trained, name, 'f16')) {
      yield piece;
      // Heartbeats and others are answered in between.
      await new Promise(setImmediate);
    }
  } finally {
    trained.close();
  }
}

/** Reads only as fast as it is taken. */
function closing(pieces: AsyncIterable<Uint8Array>, done: () => void): ReadableStream<Uint8Array> {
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
