import { rmSync } from 'node:fs';
import {
  type BatchList,
  type BatchSource,
  batchesOf,
  documentBatchesOf,
  documentEvaluationBatches,
  documentsByNumber,
  type ExampleReader,
  evaluationBatches,
  targetsOfDocuments,
} from '../../../data/batches.ts';
import { exampleBatchesOf, exampleEvaluationBatches, rowsByNumber, rowsOfSet } from '../../../data/examples.ts';
import { type DataAccess, dataArePrivate } from '../../../data/loading/data-access.ts';
import { ownFiles, trustedFiles, validationFiles } from '../../../data/loading/data-files.ts';
import { isStreamed } from '../../../data/loading/hub-dataset-files.ts';
import { checkDpSgdSplit, isPacked } from '../../../data/loading/job-data.ts';
import type { Preparation } from '../../../data/loading/preparation.ts';
import {
  type ExampleSubset,
  openOwnExamples,
  openOwnText,
  openRunExamples,
  openRunText,
  type Shard,
  type TextOptions,
} from '../../../data/loading/run-data.ts';
import { fetchWebFiles } from '../../../data/loading/web-files.ts';
import type { TokenizedText } from '../../../data/text/tokenized-text.ts';
import type { DataOffer, WebFile } from '../../../exchange/protocol/delivery.ts';
import { holdsOutOwn } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { integer } from '../../../util/format.ts';
import type { DataPlatform } from '../../data/data-port.ts';
import { type LoadedData, openDelivered, openDeliveredHeldOut } from '../../data/delivered-data.ts';

interface TrainingData {
  readonly batches: BatchSource;
  /** Random access to the same examples. Undefined for packed text. */
  readonly examples?: ExampleReader;
  /** Without `examples`: the number of sequences in one epoch. */
  readonly sequences?: number;
}

/** Batches from local files, available synchronously. */
export interface IslandData extends TrainingData {
  /** Validation batches; empty if the island does not validate. */
  readonly heldOut: BatchList;
}

export interface DataRequest {
  readonly access: DataAccess;
  readonly offer: DataOffer;
  readonly shard: Shard;
  /** Seed of the batch order, from `seedOf`. */
  readonly seed: number;
  readonly evaluates: boolean;
}

/** Opens the host's files, the owner's, or delivered data. Throws HELIO-1007 if private data are missing here. */
export async function openIslandData(
  job: Job,
  preparation: Preparation,
  { access, offer, shard, seed, evaluates }: DataRequest,
  options: TextOptions,
  environment: DataPlatform,
): Promise<LoadedData> {
  switch (access.kind) {
    case 'shared': {
      const own = { ...job, data: access.data };
      // Only the host mixes sources, or reads a Hub data set of which the files on disk are just a sample.
      if (isStreamed(own))
        return openIslandData(
          job,
          preparation,
          { access: { kind: 'delivered' }, offer, shard, seed, evaluates },
          options,
          environment,
        );
      return openRunData(own, preparation, trustedFiles(own, access.folder), shard, seed, {
        ...options,
        validationFiles: validationFiles(own, access.folder),
      });
    }
    case 'own': {
      const files = ownFiles(job, access);
      if ((evaluates || access.holdsOut === true) && offer.kind === 'private' && holdsOutOwn(job)) {
        const data = await openRunData(job, preparation, files, { index: 0, count: 1 }, seed, options, environment.say);
        checkDpSgdSplit(job, data.examples?.count ?? 0);
        // Without the examples, the island cannot send a score even if the host asks for one.
        return evaluates ? data : { ...data, heldOut: [] };
      }
      const training = await openOwn(job, preparation, files, seed, options, environment.say);
      const validates = evaluates && offer.kind === 'delivered';
      return { ...training, ...(validates ? await openDeliveredHeldOut(offer, job, environment) : { heldOut: [] }) };
    }
    case 'delivered': {
      if (offer.kind === 'private') throw dataArePrivate();
      const own = offer.files && (await downloadPublicFiles(offer.files, options, environment));
      if (own !== undefined) return openRunData(job, preparation, own, shard, seed, options);
      return (await openDelivered(offer, job, seed, evaluates, environment)).data;
    }
  }
}

/** Downloads the run's public files. If too large or unreachable, returns undefined to fall back to delivery. */
async function downloadPublicFiles(
  files: readonly WebFile[],
  { downloads }: TextOptions,
  { say }: DataPlatform,
): Promise<readonly string[] | undefined> {
  if (downloads === undefined) return undefined;
  try {
    return await fetchWebFiles(files, { ...downloads, say });
  } catch (error) {
    rmSync(downloads.folder, { recursive: true, force: true });
    say(`the host sends this island its data instead: ${error instanceof HelioError ? error.what : String(error)}`);
    return undefined;
  }
}

/**
 * Opens an island's shard and the validation data from the run's files.
 *
 * @param say reports what was skipped or imputed, if the host has not already
 */
export async function openRunData(
  job: Job,
  preparation: Preparation,
  files: readonly string[],
  shard: Shard,
  seed: number,
  options: TextOptions,
  say?: DataPlatform['say'],
): Promise<IslandData> {
  if (preparation.kind === 'text') {
    const text = await openRunText(job, preparation, files, options);
    const heldOut = heldOutBatches(job, text.heldOut(), job.evaluation.tokens);
    if (text.onDemand !== undefined && shard.count === 1)
      return { batches: text.onDemand(rowsOf(job), seed), sequences: preparation.epoch!.count, heldOut };
    const training = text.training(shard);
    if (say !== undefined) reportTruncation(job, training, say);
    return { ...textBatches(job, training, seed), heldOut };
  }
  const examples = await openRunExamples(job, preparation, files, true, options.validationFiles);
  for (const notice of examples.notices ?? []) say?.(notice);
  const { set, rows } = examples.heldOut();
  return {
    ...exampleBatches(job, examples.training(shard), seed),
    heldOut: exampleEvaluationBatches(rowsOfSet(set), rows, rowsOf(job), job.evaluation.tokens),
  };
}

async function openOwn(
  job: Job,
  preparation: Preparation,
  files: readonly string[],
  seed: number,
  options: TextOptions,
  say: DataPlatform['say'],
): Promise<TrainingData> {
  if (preparation.kind === 'text') {
    const text = await openOwnText(job, preparation, files, options, say);
    reportTruncation(job, text, say);
    return textBatches(job, text, seed);
  }
  const examples = await openOwnExamples(job, preparation, files);
  for (const notice of examples.notices ?? []) say(notice);
  return exampleBatches(job, examples, seed);
}

/** The host chose the context without seeing an owner's records. */
function reportTruncation(job: Job, { tokens, documents }: TokenizedText, say: DataPlatform['say']): void {
  if (isPacked(job)) return;
  const kept = targetsOfDocuments(tokens, documents, job.context);
  const lost = targetsOfDocuments(tokens, documents, Number.POSITIVE_INFINITY)
    .map((all, i) => all - kept[i]!)
    .filter((count) => count > 0);
  if (lost.length === 0) return;
  say(
    `${integer(lost.length)} of ${integer(documents.length)} records are truncated to the run's context of ${integer(job.context)} tokens, so ${integer(lost.reduce((a, b) => a + b))} target tokens are never trained on. Shorten them, or ask the host for a larger sequenceLength.`,
  );
}

export const textBatches = (job: Job, { tokens, documents }: TokenizedText, seed: number): TrainingData =>
  isPacked(job)
    ? { batches: batchesOf(tokens, rowsOf(job), job.context, seed), sequences: Math.floor(tokens.length / job.context) }
    : {
        batches: documentBatchesOf(tokens, documents, rowsOf(job), job.context, seed, job.dpo !== undefined),
        examples: documentsByNumber(tokens, documents, job.context),
      };

export const exampleBatches = (job: Job, { set, rows }: ExampleSubset, seed: number): TrainingData => ({
  batches: exampleBatchesOf(rowsOfSet(set), rows, rowsOf(job), seed),
  examples: rowsByNumber(rowsOfSet(set), rows),
});

/** Validation batches of a job's text, packed the same way as in training. */
export function heldOutBatches(job: Job, { tokens, documents }: TokenizedText, maxTokens: number): BatchList {
  if (tokens.length === 0) return [];
  return isPacked(job)
    ? evaluationBatches(tokens, rowsOf(job), job.context, maxTokens)
    : documentEvaluationBatches(tokens, documents, rowsOf(job), job.context, maxTokens, job.dpo !== undefined);
}

const rowsOf = ({ batch, inner }: Job): number => batch / inner.microBatches;
