import { closeSync, fsyncSync, openSync, rmSync, statSync, writeSync } from 'node:fs';
import path from 'node:path';
import type { DataPart, TrainingPart } from '../../coordinator/server/data-source.ts';
import type { Scaling } from '../../data/examples.ts';
import type { ShardIndex } from '../../exchange/protocol/delivery.ts';
import { assignsWork } from '../../exchange/protocol/run-file/job.ts';
import { isMixture, validationShapeOf } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { explainSystemError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { renamePath } from '../../util/platform/files.ts';
import { answerCalls, notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { trustedFiles, validationFiles } from '../loading/data-files.ts';
import { isPacked } from '../loading/job-data.ts';
import { type Preparation, tokenizerOf } from '../loading/preparation.ts';
import { type ExamplePreparation, openRunExamples, openRunText } from '../loading/run-data.ts';
import { cutExamples, cutText, type PieceSink } from './cut-shard.ts';
import { mixtureValidation } from './mixture-validation.ts';
import { type PartFile, readPartFile } from './part-file.ts';

/** The worker thread of `DeliveredShards`: writes each part of the run's data as a file of pieces. */

/** Increment when the same data would produce different pieces. */
const VERSION = 1;

export type { PartFile };

export interface ThreadOptions {
  readonly job: Job;
  readonly preparation: Preparation;
  readonly dataFolder: string;
  readonly folder: string;
}

type Written = Omit<PartFile, 'key'>;
/** Reads a part, and passes `write` the function that cuts it into pieces. */
type Cutter = (part: DataPart, write: (cut: (sink: PieceSink) => ShardIndex) => Written) => Written | Promise<Written>;

let options: ThreadOptions;
let opened: Promise<{ readonly key: string; readonly cut: Cutter }> | undefined;

const calls = {
  begin(given: ThreadOptions): void {
    options = given;
    opened = undefined;
  },
  async make(part: DataPart): Promise<void> {
    opened ??= open(options);
    // Do not cache a failure: a missing file may appear later.
    opened.catch(() => {
      opened = undefined;
    });
    const { key, cut } = await opened;
    const name = path.join(options.folder, String(part));
    const servesRows = part === 'whole' && assignsWork(options.job);
    const before = readPartFile(name);
    if (before !== undefined) {
      const hasRows = !servesRows || sizeOf(`${name}.arrays`) === before.arrayBytes;
      if (before.key === key && sizeOf(`${name}.pieces`) === before.ends.at(-1) && hasRows) return;
    }
    const made = await cut(part, (pieces) => writePart(name, servesRows, pieces));
    writeFileAtomic(`${name}.json`, JSON.stringify({ key, ...made } satisfies PartFile));
    rmSync(path.join(options.folder, 'tokens'), { recursive: true, force: true });
  },
};

async function open({ job, preparation, dataFolder, folder }: ThreadOptions) {
  const files = trustedFiles(job, dataFolder);
  const { islands, data, batch: _, ...rest } = job;
  const validation = validationFiles(job, dataFolder);
  const seen = [...files, ...validation].map((file) => [file, statSync(file).size, statSync(file).mtimeMs]);
  const key = JSON.stringify([VERSION, islands, data, rest.context, rest.model.architecture, preparation.kind, seen]);
  const shardOf = (part: TrainingPart) => (part === 'whole' ? { index: 0, count: 1 } : { index: part, count: islands });
  if (preparation.kind === 'text') {
    const { vocabularySize } = tokenizerOf(preparation);
    const onProgress = (share: number): void => notify(callerPort(), share);
    const reading = { cache: path.join(folder, 'tokens'), onProgress, validationFiles: validation };
    // The training rows of a mixture are streamed, so its only part is the held-out one.
    if (isMixture(job)) {
      const cut: Cutter = async (_, write) => {
        const rows = await mixtureValidation(job, preparation, dataFolder, reading);
        return write((sink) => cutText(rows, vocabularySize, false, sink));
      };
      return { key: key + JSON.stringify(validationShapeOf(job)), cut };
    }
    const text = await openRunText(job, preparation, files, reading);
    const cut: Cutter = (part, write) => {
      const tokens = part === 'held-out' ? text.heldOut() : text.training(shardOf(part));
      try {
        return write((sink) => cutText(tokens, vocabularySize, isPacked(job), sink));
      } finally {
        tokens.tokens.close?.();
      }
    };
    return { key, cut };
  }
  const pixels = pixelScalingOf(preparation);
  const examples = await openRunExamples(job, preparation, files, pixels === null, validation);
  const cut: Cutter = (part, write) => {
    const { set, rows } = part === 'held-out' ? examples.heldOut() : examples.training(shardOf(part));
    return write((sink) => cutExamples(set, rows, pixels, sink));
  };
  return { key, cut };
}

/** Null unless the examples are images whose label fits into a byte, like their pixels. */
function pixelScalingOf(preparation: ExamplePreparation): Scaling | null {
  const isClassOfImage =
    preparation.kind === 'classifier'
      ? preparation.input.kind === 'images' && preparation.labels.task === 'classification'
      : preparation.kind === 'images';
  return isClassOfImage && preparation.outputs <= 256 ? preparation.scaling : null;
}

const sizeOf = (file: string): number => statSync(file, { throwIfNoEntry: false })?.size ?? -1;

/** With `servesRows`, also writes the data uncompressed, so that one row can be read without its piece. */
function writePart(name: string, servesRows: boolean, cut: (sink: PieceSink) => ShardIndex): Written {
  const [hashes, ends]: [string[], number[]] = [[], []];
  let arrayBytes = 0;
  const writePieces = (appendContent?: Append): ShardIndex =>
    writeInParts(`${name}.pieces`, (append) =>
      cut({
        put(hash, packed, content) {
          append(packed);
          appendContent?.(content);
          arrayBytes += content.length;
          hashes.push(hash);
          ends.push((ends.at(-1) ?? 0) + packed.length);
        },
      }),
    );
  if (!servesRows) return { index: writePieces(), hashes, ends };
  return { index: { ...writeInParts(`${name}.arrays`, writePieces), servesRows }, hashes, ends, arrayBytes };
}

type Append = (bytes: Uint8Array) => void;

/** Writes atomically, through a temporary file. */
function writeInParts<T>(file: string, write: (append: Append) => T): T {
  const temporary = `${file}.tmp`;
  try {
    makeFolder(path.dirname(file));
    const descriptor = openSync(temporary, 'w', 0o600);
    try {
      const result = write((bytes) => {
        for (let done = 0; done < bytes.length;) done += writeSync(descriptor, bytes, done);
      });
      fsyncSync(descriptor);
      renamePath(temporary, file);
      return result;
    } finally {
      closeSync(descriptor);
    }
  } catch (error) {
    rmSync(temporary, { force: true });
    throw explainSystemError(error, `write the data for islands to ${file}`);
  }
}

answerCalls(callerPort(), calls, () => []);
