/** The worker thread that reads submitted data, so that the host's coordinators never wait for it. */

import path from 'node:path';
import { movePaths, moveTokenizerPaths } from '../../config/job-paths.ts';
import { writeRunFile } from '../../config/run-file.ts';
import { type Submission, submittedJob } from '../../config/submitted-run.ts';
import { nameOfModel } from '../../hub/model.ts';
import { HelioError } from '../../util/errors.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { type DraftOptions, draftOf } from './draft.ts';
import { planJob } from './job-plan.ts';
import { placeableOf } from './placeable.ts';
import { previewOf, requireBuiltin } from './preview.ts';

/** Runs `read`, and shortens the paths in its notices and errors to the names that the data list shows. */
async function withShortPaths<T extends { readonly notices: readonly string[] }>(
  roots: readonly string[],
  read: () => Promise<T>,
): Promise<T> {
  const short = (text: string): string => roots.reduce((left, root) => left.replaceAll(root + path.sep, ''), text);
  try {
    const result = await read();
    return { ...result, notices: result.notices.map(short) };
  } catch (error) {
    throw error instanceof HelioError ? new HelioError(error.code, short(error.what), short(error.remedy)) : error;
  }
}

const calls = {
  draft: (request: DraftOptions, roots: readonly string[], runs: string) =>
    withShortPaths(roots, () => draftOf(request, roots, runs)),
  preview: (submission: Submission, roots: readonly string[]) =>
    withShortPaths(roots, async () => previewOf(await submittedJob(submission, roots), submission.file)),
  async inspect(submission: Submission, roots: readonly string[]) {
    const paths: string[] = [];
    const { base, placeable, sharing, needs, ...preview } = await withShortPaths(roots, async () => {
      const planned = await planJob(submission, roots);
      const job = planned.written;
      const collect = (file: string): string => paths[paths.push(file) - 1]!;
      movePaths(job, collect);
      moveTokenizerPaths(job, collect);
      return {
        ...planned.preview,
        base: job.model.base,
        sharing: planned.sharing,
        needs: planned.needs,
        placeable: placeableOf(planned),
      };
    });
    return { preview, paths, placeable, sharing, needs, base: base === undefined ? null : nameOfModel(base) };
  },
  /** The resolved run file, whose paths are absolute and inside `roots`. */
  async resolve(submission: Submission, roots: readonly string[]): Promise<string> {
    const job = await submittedJob(submission, roots);
    requireBuiltin(job);
    return writeRunFile(job);
  },
};
export type ReaderCalls = typeof calls;

answerCalls(callerPort(), calls, () => []);
