import { createHash } from 'node:crypto';
import { readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { deflateRawSync } from 'node:zlib';
import { z } from 'zod';
import { hubNameOf, placeOfModel, publishedHashes } from '../../../data/hub/model.ts';
import { type BaseOffer, type HubSource, isValidHubSource } from '../../../exchange/protocol/base-offer.ts';
import type { Payload } from '../../../exchange/protocol/frame.ts';
import { contentHash, HASH_PATTERN, PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import { baseHashesFolder, localBaseOf, recordLocalBase } from '../../../island/node/storage/local-base.ts';
import type { TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { orUndefined } from '../../../util/attempt.ts';
import type { Span } from '../../../util/checksum-thread.ts';
import { hashInThreads } from '../../../util/file-hash.ts';
import { bytesOf, writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { VERSION } from '../../../util/package.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import { modelChain } from '../../config/model-chain.ts';
import { frozenFile, frozenTensors, publishedFile } from './parameters.ts';
import type { PreparedRun } from './prepare-run.ts';

/** Describes a run's frozen base to its islands: its hash, and where the Hub and this machine have the same bytes. */

/** A smaller base is hashed in a fraction of a second. */
const MIN_STORED_BYTES = 2 ** 24;
const PIECES_PER_CALL = 256;
const SAMPLES = 64;
const SAMPLE_BYTES = 4_096;

/** `tensors` is set for the result of `publishedFile`. */
type BasePayload = Payload & { readonly tensors?: ReadonlyMap<string, TensorSource> };

export interface OfferedBases {
  /** Null if the run has no base. */
  readonly offered: { readonly payload: Payload; readonly offer: Promise<BaseOffer> } | null;
  /** The 16-bit form of a published base, which is hashed at the first call. */
  readonly expandedBase?: { readonly payload: Payload; offer(): Promise<BaseOffer> };
}

/** Starts to hash the base that current islands get. */
export function offerBases(prepared: PreparedRun, signal: AbortSignal): OfferedBases {
  const [frozen, published] = [frozenFile(prepared), publishedFile(prepared)];
  if (frozen === null) return { offered: null };
  const payload = published ?? frozen;
  const offered = { payload, offer: offerBase(prepared, payload, signal) };
  if (published === null) return { offered };
  let expanded: Promise<BaseOffer> | undefined;
  return {
    offered,
    expandedBase: { payload: frozen, offer: () => (expanded ??= offerBase(prepared, frozen, signal)) },
  };
}

/**
 * Hashes the base in the background, unless this machine has hashed the same files before.
 * @param frozen the result of `frozenFile` or `publishedFile`
 */
export async function offerBase(prepared: PreparedRun, frozen: BasePayload, signal: AbortSignal): Promise<BaseOffer> {
  const folder = placeOfModel(prepared.job.model.base!, prepared.dataFolder);
  const hub = orUndefined(() => hubSourceOf(prepared, folder, frozen));
  const local = prepared.job.model.published === undefined ? localBaseOf(frozenTensors(prepared)!) : undefined;
  const hash = await hashOf(folder, frozen, () =>
    local === undefined ? hashInTurn(frozen, signal) : hashOfFiles(frozen, frozenTensors(prepared)!, signal),
  );
  if (local !== undefined) recordLocalBase(stateFolder(process.env), hash, local);
  const isPrivate = hubNameOf(prepared.job.model.base!) === undefined;
  return { bytes: frozen.length, ...(hub && { hub }), ...(isPrivate && { isPrivate }), hash };
}

async function hashOf(folder: string, frozen: Payload, compute: () => Promise<string>): Promise<string> {
  const file = frozen.length < MIN_STORED_BYTES ? undefined : orUndefined(() => hashFileOf(folder, frozen));
  const stored = file === undefined ? undefined : readRebuildable(file, z.string().regex(HASH_PATTERN));
  if (stored !== undefined) return stored;
  const hash = await compute();
  // A read-only state folder only costs time at the next start.
  if (file !== undefined) orUndefined(() => writeFileAtomic(file, JSON.stringify(hash)));
  return hash;
}

function hashInTurn(frozen: Payload, signal: AbortSignal): Promise<string> {
  const subarray = (begin: number, end: number): Uint8Array => {
    signal.throwIfAborted();
    return frozen.subarray(begin, end);
  };
  return contentHash({ length: frozen.length, subarray });
}

/** The content hash of tensors that are sent as their files have them, which all cores read at once. */
async function hashOfFiles(
  frozen: Payload,
  tensors: ReadonlyMap<string, TensorSource>,
  signal: AbortSignal,
): Promise<string> {
  const header = headerOf(frozen);
  const headerBytes = 8 + Buffer.byteLength(header);
  const pieces = Array.from({ length: Math.ceil(frozen.length / PIECE_BYTES) }, (): Span[] => []);
  const add = (from: number, to: number, spanOf: (begin: number, end: number) => Span): void => {
    for (let begin = from; begin < to; begin += PIECE_BYTES - (begin % PIECE_BYTES)) {
      const piece = Math.floor(begin / PIECE_BYTES);
      pieces[piece]!.push(spanOf(begin, Math.min(to, (piece + 1) * PIECE_BYTES)));
    }
  };
  add(0, headerBytes, (begin, end) => frozen.subarray(begin, end));
  for (const [name, offsets] of tensorsInOrder(header)) {
    const [{ file, begin: first }, from] = [tensors.get(name)!.place!, headerBytes + offsets[0]];
    add(from, headerBytes + offsets[1], (begin, end) => ({ file, begin: first + begin - from, length: end - begin }));
  }
  const digests = await hashInThreads(pieces, PIECES_PER_CALL, signal);
  return createHash('sha256').update(digests.join(''), 'hex').digest('hex');
}

/** The name and the byte range of each tensor in a safetensors header. */
function tensorsInOrder(header: string): readonly (readonly [string, readonly [number, number]])[] {
  const { __metadata__: _, ...tensors } = JSON.parse(header) as Record<string, { data_offsets: [number, number] }>;
  return Object.entries(tensors)
    .map(([name, { data_offsets: offsets }]) => [name, offsets] as const)
    .toSorted(([, a], [, b]) => a[0] - b[0]);
}

/** Named after the model's files and the header. Samples tell whether the open files are still those in the folder. */
function hashFileOf(folder: string, frozen: Payload): string {
  const key = createHash('sha256').update(VERSION).update(headerOf(frozen));
  for (const each of modelChain(folder))
    for (const name of readdirSync(each).toSorted()) {
      const { size, mtimeMs, ctimeMs, ino } = statSync(path.join(each, name));
      if (/\.safetensors$|config\.json$/.test(name)) key.update(JSON.stringify([name, size, mtimeMs, ctimeMs, ino]));
    }
  for (let i = 0; i < SAMPLES; i++) {
    const begin = Math.floor((frozen.length * i) / SAMPLES);
    key.update(frozen.subarray(begin, begin + SAMPLE_BYTES));
  }
  return path.join(baseHashesFolder(stateFolder(process.env)), `${key.digest('hex')}.json`);
}

function headerOf(frozen: Payload): string {
  const bytes = Number(Buffer.from(frozen.subarray(0, 8)).readBigUInt64LE());
  return new TextDecoder().decode(frozen.subarray(8, 8 + bytes));
}

/** Undefined unless the base is from the Hub, and every tensor is sent exactly as it was published. */
function hubSourceOf({ job, base }: PreparedRun, folder: string, frozen: BasePayload): HubSource | undefined {
  const model = hubNameOf(job.model.base!);
  if (model === undefined) return undefined;
  const header = headerOf(frozen);
  const files: string[] = [];
  const ranges: HubSource['ranges'] = [];
  for (const [name, offsets] of tensorsInOrder(header)) {
    const { place } = (frozen.tensors ?? base!.sources).get(name)!;
    if (place === undefined || path.resolve(path.dirname(place.file)) !== path.resolve(folder)) return undefined;
    if (!files.includes(place.file)) files.push(place.file);
    const [file, bytes, last] = [files.indexOf(place.file), offsets[1] - offsets[0], ranges.at(-1)];
    if (last?.[0] === file && last[1] + last[2] === place.begin) last[2] += bytes;
    else ranges.push([file, place.begin, bytes]);
  }
  const hashes = publishedHashes(folder);
  const describe = (file: string) => {
    const sha256 = hashes[path.basename(file)];
    return { path: path.basename(file), size: bytesOf(file), ...(sha256 !== undefined && { sha256 }) };
  };
  // bitsandbytes has six tensors for each matrix, so that the header of a large model exceeds a message.
  const deflated = frozen.tensors && { header: '', deflatedHeader: deflateRawSync(header).toString('base64') };
  const source = { model, header, ...deflated, files: files.map(describe), ranges };
  return ranges.length > 0 && isValidHubSource(source) ? source : undefined;
}
