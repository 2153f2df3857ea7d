/** The calls of `reader.ts`. A process is reused for other users, so each call closes what it opens. */

import path from 'node:path';
import { weightsChecksum } from '../../coordinator/config/base-checksum.ts';
import { countsOf } from '../../coordinator/config/checks/memory-checks.ts';
import { atSettingLine } from '../../coordinator/config/checks/setting-lines.ts';
import { movePaths, moveTokenizerPaths } from '../../coordinator/config/job-paths.ts';
import { openBase } from '../../coordinator/config/model-chain.ts';
import { parseRunFile, readRunFile, storedJobOf, writeRunFile } from '../../coordinator/config/run-file.ts';
import { refuseImagePaths, type Submission, submittedJob } from '../../coordinator/config/submitted-run.ts';
import type { RunDescription } from '../../coordinator/run/checkpoints/run-description.ts';
import { IN_THIS_PROCESS } from '../../coordinator/run/lifecycle/preparer.ts';
import { hostedWorkloadOf } from '../../coordinator/run/market/workload.ts';
import { matchModel } from '../../coordinator/run/model-upload/model-description.ts';
import { companionFilesOf } from '../../coordinator/run/prepare/external/described-model.ts';
import { openWeightFiles, weightFilesAt } from '../../coordinator/run/prepare/external/open-model.ts';
import { type InitialModel, openExternalRun } from '../../coordinator/run/prepare/external/prepare-external.ts';
import { keyWarnings } from '../../coordinator/run/prepare/key-warnings.ts';
import { nameOfModel } from '../../data/hub/model.ts';
import { factsOf } from '../../data/lazy-tokenizer.ts';
import { tokenizerOf } from '../../data/loading/preparation.ts';
import { addPluginRules } from '../../exchange/outer/plugin-rules.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { openSafetensors } from '../../ml/tensor/safetensors-file.ts';
import { type ErrorJson, HelioError } from '../../util/errors.ts';
import { type ParsedFile, recordParsedFiles } from '../../util/parsed-files.ts';
import { loadPlugins } from '../../util/plugins.ts';
import { answerPool } from '../../util/pool-worker.ts';
import { SettingError } from '../../util/setting-error.ts';
import type { Upload, Weights } from '../inference/tasks.ts';
import { readClassList } from '../user-input/class-list.ts';
import { planImport } from '../user-input/import-plan.ts';
import { hasPairs, readForm } from '../user-input/openai-uploads.ts';
import { readTenantSweep, requireTenantRunFile } from '../user-input/run-file-limits.ts';
import { type DraftOptions, draftOf } from './draft.ts';
import { planJob } from './job-plan.ts';
import { placeableOf } from './placeable.ts';
import { previewOf, requireBuiltin } from './preview.ts';
import { requireSmallJob } from './size-limits.ts';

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

const parsedRunFile = (folder: string): readonly ParsedFile[] => recordParsedFiles(() => storedJobOf(folder));

const calls = {
  parse: (file: string) => parseRunFile(file, 'run.yaml'),
  checkTenantFile: requireTenantRunFile,
  sweep: readTenantSweep,
  keyWarnings,
  storedJob: parsedRunFile,
  /** Like `storedJob`, but also refuses rules that this host does not know. */
  takenJob(folder: string): readonly ParsedFile[] {
    readRunFile(path.join(folder, 'run.yaml'));
    return parsedRunFile(folder);
  },
  /** Throws an error about settings again, with their line in the run file. */
  locate({ code, what, remedy }: ErrorJson, keys: readonly string[], { name, file }: Submission): never {
    throw atSettingLine(new SettingError(keys, what, remedy, code), `${name}.yaml`, file);
  },
  classList: (base64: string) => readClassList(Buffer.from(base64, 'base64')),
  planImport,
  form: readForm,
  hasPairs,
  /** Only this call needs an engine. */
  predictTable: async (weights: Weights, upload: Upload, scratch: string) =>
    (await import('../inference/predict-table.ts')).predictTable(weights, upload, scratch),
  draft: (request: DraftOptions, roots: readonly string[], runs: string) =>
    withShortPaths(roots, () => draftOf(request, roots, runs)),
  preview: (submission: Submission, roots: readonly string[]) =>
    withShortPaths(roots, async () => previewOf(await submittedJob(submission, roots), submission.file)),
  async inspect(submission: Submission, roots: readonly string[]) {
    const paths: string[] = [];
    const { base, placeable, sharing, needs, ...preview } = await withShortPaths(roots, async () => {
      const planned = await planJob(submission, roots);
      const job = planned.written;
      requireSmallJob(job);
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
  async submitted(submission: Submission, roots: readonly string[]) {
    const job = await submittedJob(submission, roots);
    requireSmallJob(job);
    // For the host's checks of its memory.
    return { job, config: recordParsedFiles(() => countsOf(job, '/')) };
  },
  resumedJob: async (folder: string) => ({ job: await IN_THIS_PROCESS.readJob(folder), stored: parsedRunFile(folder) }),
  async prepare(job: Job, dataFolder: string, isResumed: boolean) {
    const { tokenizer, base: _, close, ...prepared } = await IN_THIS_PROCESS.prepare(job, dataFolder, isResumed);
    close?.();
    if (!isResumed) refuseImagePaths(prepared.job);
    const hasBase = prepared.job.model.base !== undefined;
    const parsed = hasBase ? recordParsedFiles(() => openBase(prepared.job, dataFolder).close()) : [];
    return { ...prepared, tokenizer: tokenizer && factsOf(tokenizer), parsed };
  },
  prepareExternal: (job: Job, dataFolder: string, initial: InitialModel, isResumed: boolean) =>
    recordParsedFiles(() => {
      openExternalRun(job, dataFolder, initial, isResumed).close?.();
      // A session records these checksums.
      if (job.model.weights !== undefined) for (const file of weightFilesAt(initial.place)) weightsChecksum(file);
    }),
  async savePreparation(folder: string, run: RunDescription): Promise<readonly ParsedFile[]> {
    const tokenizer = run.preparation.kind === 'text' ? tokenizerOf(run.preparation) : undefined;
    await IN_THIS_PROCESS.save(folder, { ...run, tokenizer, base: undefined });
    return parsedRunFile(folder);
  },
  workload: (folder: string) => hostedWorkloadOf(storedJobOf(folder), folder),
  async matchModel(upload: string, place: string | undefined) {
    const model = await matchModel(upload, place);
    const parsed = recordParsedFiles(() => {
      openSafetensors(upload).close();
      const weights = place === undefined ? undefined : openWeightFiles(place);
      weights?.close();
      companionFilesOf(model, weights);
    });
    return { model, parsed };
  },
};
export type ReaderCalls = typeof calls;

// A run file may name a plug-in's rule.
addPluginRules(await loadPlugins());
answerPool(calls);
