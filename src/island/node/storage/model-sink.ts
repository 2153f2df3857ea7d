import type { Sink } from '../../../exchange/protocol/frame.ts';
import { FloatFile, type FloatFolder } from '../../../util/float-files.ts';

/** Deletes a download that was never taken: one that failed, or a partial one that was not resumed. */
const abandoned = new FinalizationRegistry<FloatFile>((file) => file.release());

/** Streams a fragment's global parameters to disk. The exchange state derived from them stays on disk too. */
export function modelSink(folder: FloatFolder, bytes: number): Sink {
  const file = FloatFile.create(folder, bytes / 4);
  const sink: Sink = {
    ...file.bytes,
    takeFloats() {
      abandoned.unregister(file);
      return file;
    },
  };
  abandoned.register(sink, file, file);
  return sink;
}
