import { open, readdir, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import { streamPiecesAtomic } from '../../../util/files.ts';
import type { AnswerStore } from '../../core/platform.ts';

const SUFFIX = '.answer';

/** Answers to the host's challenges, as files in an island's state folder for a run. */
export function answerFiles(stateFolder: string): AnswerStore {
  const folder = path.join(stateFolder, 'answers');
  const fileOf = (id: string): string => path.join(folder, `${id}${SUFFIX}`);
  return {
    write: (id, pieces) => streamPiecesAtomic(fileOf(id), pieces),
    async sizes() {
      const sizes = new Map<string, number>();
      for (const name of await readdir(folder).catch(() => []))
        if (name.endsWith(SUFFIX)) sizes.set(path.basename(name, SUFFIX), (await stat(path.join(folder, name))).size);
      return sizes;
    },
    async read(id, begin, end) {
      const file = await open(fileOf(id)).catch(() => undefined);
      if (file === undefined) return undefined;
      const part = new Uint8Array(end - begin);
      const { bytesRead } = await file.read(part, 0, part.length, begin).finally(() => file.close());
      return bytesRead === part.length ? part : undefined;
    },
    remove: (id) => rm(fileOf(id), { force: true }),
  };
}
