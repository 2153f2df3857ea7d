import { createReadStream, existsSync, mkdtempSync, readdirSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { downloadStem } from '../../api/schemas/download-name.ts';
import type { CompanionFormat, DownloadFormat } from '../../api/schemas/inference.ts';
import { openLanguageModel } from '../../coordinator/run/checkpoints/trained-model.ts';
import { earlierModelIn } from '../../coordinator/run/result/result-files.ts';
import type { RunSource } from '../../coordinator/run/views/run-source.ts';
import { refuseChangedWeights } from '../../coordinator/run-folder/model-checks.ts';
import { isModelFile } from '../../coordinator/run-folder/model-files.ts';
import { modelfileText } from '../../coordinator/run-folder/modelfile-path.ts';
import { withoutDataHashes } from '../../coordinator/run-folder/preparation-file.ts';
import { readTitle } from '../../coordinator/run-folder/title-file.ts';
import type { UploadFile } from '../../data/hub/upload.ts';
import { TOKENIZER_FILES } from '../../data/tokenizer/special-tokens.ts';
import { inEarlierModel } from '../../exchange/protocol/result.ts';
import { withChatUse } from '../../ml/artifacts/model/export-tokenizer.ts';
import { localBaseIn, withoutLocalBase } from '../../ml/artifacts/model/local-base.ts';
import { encodeGguf } from '../../ml/gguf/gguf.ts';
import { modelfileOf } from '../../ml/gguf/modelfile.ts';
import { orUndefined } from '../../util/attempt.ts';
import { diskSpaceOf } from '../../util/disk-space.ts';
import { HelioError } from '../../util/errors.ts';
import { scratchFolder } from '../../util/scratch-folder.ts';
import { tenantOfRun } from '../auth/visitor.ts';
import { answerRange, type RangeAnswer, TarArchive } from '../downloads/tar-archive.ts';
import type { ModelRunner } from '../inference/model-runner.ts';
import { adapterFolder, formatsOf } from '../inference/run-model.ts';
import { uploadFolderOf } from '../new-run/data-folders.ts';

/** A checkpoint in an export format. It is streamed from its files, or converted in the inference process first. */

export interface Download {
  readonly name: string;
  readonly type: string;
  readonly stream: ReadableStream<Uint8Array>;
  /** For an archive, whose length is known: the part that `stream` holds. */
  readonly range?: RangeAnswer;
}

/** Whether a file belongs to a model in the Hugging Face layout. */
const isDownloadable = (file: string): boolean => isModelFile(file) || /^(preparation\.json|README\.md)$/.test(file);

/** Per tenant. Each download reads a whole model from disk. */
const MAX_CONCURRENT_DOWNLOADS = 4;
const openByTenant = new Map<string | undefined, number>();

interface Converter {
  readonly runner: ModelRunner;
  readonly signal: AbortSignal;
}

const TAR = 'application/x-tar';
const BINARY = 'application/octet-stream';

/** @throws HelioError HELIO-1005 if the checkpoint or format does not exist, HELIO-3006 if the host is too busy */
export async function download(
  source: RunSource,
  checkpoint: string,
  format: DownloadFormat | CompanionFormat,
  converter?: Converter,
  requestHeader: (name: string) => string | undefined = () => undefined,
): Promise<Download> {
  const tenant = tenantOfRun(source.run);
  const count = (change: number): void => void openByTenant.set(tenant, (openByTenant.get(tenant) ?? 0) + change);
  const open = openByTenant.get(tenant) ?? 0;
  if (open >= MAX_CONCURRENT_DOWNLOADS)
    throw new HelioError('HELIO-3006', `Too many model downloads are in progress (${open}).`, 'Try again in a minute.');
  const isOffered =
    format === 'modelfile' || format === 'tokenizer'
      ? formatsOf(source).includes('gguf')
      : checkpoint === 'final' && converter !== undefined && formatsOf(source).includes(format);
  if (format !== 'hf' && format !== 'gguf' && !isOffered)
    throw new HelioError(
      'HELIO-1005',
      `Checkpoint ${checkpoint} of ${source.run} is not available as ${format}.`,
      `/v1/runs/${source.run}/inference lists the formats of the final model.`,
    );
  // Counted first, because writing a large model takes minutes.
  count(1);
  const { folder, release } = await source.model(checkpoint).catch((error: unknown) => {
    count(-1);
    throw error;
  });
  const cleanups = [() => count(-1), release];
  const done = (): void => {
    for (const cleanup of cleanups.splice(0)) cleanup();
  };
  const name = `${downloadStem(source.run, readTitle(source.folder))}-${checkpoint}`;
  const sent = (file: string, type: string, pieces: AsyncIterable<Uint8Array>): Download => ({
    name: file,
    type,
    stream: toStream(pieces, done),
  });
  try {
    await refuseChangedWeights(folder);
    if (converter?.signal.aborted) throw canceled();
    const entries = (files: readonly string[]): readonly UploadFile[] => files.map((file) => entryOf(file, source));
    const withEarlierModel = (filesOf: (model: string) => readonly string[]): readonly UploadFile[] => {
      const earlier = earlierModelIn(folder);
      const more = earlier === undefined ? [] : entries(filesOf(earlier));
      return [...entries(filesOf(folder)), ...more.map((entry) => ({ ...entry, name: inEarlierModel(entry.name) }))];
    };
    const archive = (root: string, files: readonly UploadFile[], stem = root): Download => {
      const tar = new TarArchive(root, files);
      const range = answerRange(tar, requestHeader);
      return { ...sent(`${stem}.tar`, TAR, tar.read(range.begin, range.end)), range };
    };
    if (format === 'hf') return archive(name, withEarlierModel(modelFilesIn));
    if (format === 'tokenizer') return archive(`${name}-tokenizer`, entries(tokenizerFilesIn(folder)));
    if (format === 'peft') return archive(`${name}-adapter`, withEarlierModel(adapterFilesIn));
    if (format === 'gguf' || format === 'modelfile') {
      const trained = openLanguageModel(folder, folder);
      cleanups.unshift(trained.close);
      const files = withChatUse(trained);
      if (format === 'modelfile') {
        const text = modelfileText(`${name}-f16.gguf`, modelfileOf(files).instructions);
        return sent(`${name}.Modelfile`, BINARY, yielding([Buffer.from(text)]));
      }
      // Called here, so that an unsupported tokenizer gives an error response and not a broken file.
      return sent(
        `${name}-f16.gguf`,
        BINARY,
        yielding(encodeGguf(trained.model, trained.parameters, files, name, 'f16')),
      );
    }
    const isFull = (await diskSpaceOf(source.folder)).state === 'full';
    const scratch = mkdtempSync(path.join(isFull ? tmpdir() : scratchBeside(source.folder), 'export-'));
    cleanups.push(() => rmSync(scratch, { recursive: true, force: true }));
    const file = format === 'onnx' ? `${name}.onnx` : `${name}-q8_0.gguf`;
    const out = path.join(scratch, file);
    const options = { format: format === 'onnx' ? 'onnx' : 'gguf', type: 'q8_0', out } as const;
    const { runner, signal } = converter!;
    await runner.run({
      client: tenant === undefined ? undefined : { id: `downloads of ${tenant}`, maxTasks: MAX_CONCURRENT_DOWNLOADS },
      signal,
      prepare: async () => ({ kind: 'export', weights: { kind: 'final', key: folder, folder }, options }),
    });
    if (signal.aborted) throw canceled();
    // A large ONNX model has its weights in a second file.
    return existsSync(`${out}.data`)
      ? archive(name, entries(filesIn(scratch, () => true)), `${name}-onnx`)
      : sent(file, BINARY, createReadStream(out));
  } catch (error) {
    done();
    throw error;
  }
}

/** An adapter keeps the path of a base that the host's operator has named, so that it loads on the host's machine. */
function entryOf(file: string, { run, folder }: RunSource): UploadFile {
  const entry = withoutDataHashes({ name: path.basename(file), file });
  const base = localBaseIn(entry);
  if (base === undefined) return entry;
  const runs = path.dirname(folder);
  const isUploaded = [runs, realpathSync(runs)].some((each) => base.startsWith(uploadFolderOf(each) + path.sep));
  return isUploaded || tenantOfRun(run) !== undefined ? withoutLocalBase(entry) : entry;
}

const canceled = (): HelioError => new HelioError('HELIO-3006', 'The download was canceled.', 'Request it again.');

const scratchFolders = new Map<string, string>();

/**
 * A conversion is as large as the model, so it is built on the disk that holds the runs, unless that is read-only or
 * full. The system's temporary folder may be in memory, or limited by a quota.
 */
function scratchBeside(runFolder: string): string {
  const parent = path.join(path.dirname(runFolder), '.scratch');
  let folder = scratchFolders.get(parent);
  if (folder === undefined || !existsSync(folder)) folder = orUndefined(() => scratchFolder(parent, 'downloads'));
  if (folder !== undefined) scratchFolders.set(parent, folder);
  return folder ?? tmpdir();
}

const modelFilesIn = (model: string): readonly string[] => filesIn(model, isDownloadable);

const tokenizerFilesIn = (model: string): readonly string[] => filesIn(model, (file) => TOKENIZER_FILES.includes(file));

function adapterFilesIn(model: string): readonly string[] {
  const adapter = adapterFolder(model);
  if (adapter === undefined) return [];
  return [...filesIn(adapter, (file) => file.startsWith('adapter_')), ...tokenizerFilesIn(model)];
}

const filesIn = (folder: string, isWanted: (file: string) => boolean): readonly string[] =>
  readdirSync(folder).flatMap((file) => (isWanted(file) ? [path.join(folder, file)] : []));

async function* yielding(pieces: Iterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for (const piece of pieces) {
    yield piece;
    // Yield to the event loop so that heartbeats and other requests are handled.
    await new Promise(setImmediate);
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
