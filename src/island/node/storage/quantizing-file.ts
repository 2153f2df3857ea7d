import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import { z } from 'zod';
import { PIECE_BYTES } from '../../../exchange/protocol/hash.ts';
import type { BaseQuantization } from '../../../ml/pytorch/engine-choice.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { journalOf } from './base-cache.ts';
import { BaseFile, type BaseFileOptions, removeFile } from './base-sink.ts';
import { BaseQuantizer, headerLengthOf } from './quantized-base.ts';

/** At most this much of the download is repeated after a crash. */
const JOURNAL_BYTES = 2 ** 28;
/** The limit of the safetensors format. */
const MAX_HEADER_BYTES = 100_000_000;
const DIGEST_BYTES = 32;

const count = z.int().min(0);
/** `header` and `digests` are the original's, in base64. */
const journalSchema = z.object({
  header: z.string(),
  digests: z.string(),
  progress: z.object({ position: count, rest: z.string(), outputs: z.array(z.tuple([count, count])) }),
});
const sealedSchema = z.object({ text: z.string(), checksum: z.number() });

export interface QuantizingOptions extends Pick<BaseFileOptions, 'isResumable' | 'keep'> {
  readonly quantization: BaseQuantization;
  /** Called once the size of the quantized file is known. @throws HelioError HELIO-3002 if it cannot be stored */
  readonly requireRoom: (missingBytes: number) => void;
  readonly journalBytes?: number;
}

/**
 * Receives a base in its original bytes, and stores only its quantized form. It hashes each piece that it quantizes, so
 * the result is verified against the original's hash. A journal beside the file lets the next process continue.
 */
export class QuantizingFile extends BaseFile {
  readonly #options: QuantizingOptions;
  readonly #journal: string;
  /** The piece that is being received, or else the last one. */
  readonly #piece = new Uint8Array(PIECE_BYTES);
  #pieceBegin = 0;
  #digests: Uint8Array[] = [];
  /** The original's bytes until its header is complete, and then that header. */
  #header: Uint8Array = new Uint8Array(0);
  #quantizer: BaseQuantizer | undefined;
  /** False while a piece is half processed, and so after a failed write. */
  #isConsistent = true;
  #isChecked = false;
  #isSaving = false;
  #savedBytes = 0;

  /** @param length of the original */
  constructor(file: string, length: number, options: QuantizingOptions) {
    super(file, length, options);
    this.#options = options;
    this.#journal = journalOf(file);
  }

  /** Continues after the journal's last piece if the file matches it, and otherwise starts again. */
  async resume(signal: AbortSignal): Promise<void> {
    const sealed = readRebuildable(this.#journal, sealedSchema);
    const isIntact = sealed !== undefined && crc32(sealed.text) === sealed.checksum;
    const journal = isIntact ? journalSchema.safeParse(JSON.parse(sealed.text)).data : undefined;
    const header = Buffer.from(journal?.header ?? '', 'base64');
    const quantizer = orUndefined(() => new BaseQuantizer(header, this.length, this.#options.quantization));
    // An abort must not delete the file.
    this.#savedBytes = journal?.progress.position ?? 0;
    if (journal && (await quantizer?.restore(journal.progress, (begin, end) => super.subarray(begin, end), signal))) {
      const digests = Buffer.from(journal.digests, 'base64');
      this.#digests = Array.from({ length: digests.length / DIGEST_BYTES }, (_, i) =>
        digests.subarray(i * DIGEST_BYTES, (i + 1) * DIGEST_BYTES),
      );
      [this.#header, this.#quantizer] = [header, quantizer];
      return this.#options.requireRoom(quantizer!.missingBytes);
    }
    this.#savedBytes = 0;
    removeFile(this.#journal);
    this.truncate();
  }

  override get heldBytes(): number {
    return Math.min(this.length, this.#digests.length * PIECE_BYTES);
  }

  protected override get hasProgress(): boolean {
    return this.#savedBytes > 0;
  }

  /** For `PieceHasher`, in place of the bytes. */
  digestOf(piece: number): Uint8Array | undefined {
    return this.#digests[piece];
  }

  /** Bytes must arrive in order, but an incomplete piece may be sent again. */
  override set(bytes: Uint8Array, offset: number): void {
    for (let at = 0; at < bytes.length;) {
      const [begin, size] = [this.heldBytes, Math.min(PIECE_BYTES, this.length - this.heldBytes)];
      const within = offset + at - begin;
      if (within < 0 || within >= size || !this.#isConsistent) throw notQuantized(`byte ${offset} is out of order`);
      const part = bytes.subarray(at, at + size - within);
      this.#piece.set(part, within);
      this.#pieceBegin = begin;
      at += part.length;
      if (within + part.length === size) this.#add(this.#piece.subarray(0, size));
    }
  }

  /** Only the latest piece can be read. */
  override subarray(begin: number, end: number): Uint8Array {
    if (begin < this.#pieceBegin || end > this.#pieceBegin + PIECE_BYTES)
      throw notQuantized(`byte ${begin} of the original is not kept`);
    return this.#piece.slice(begin - this.#pieceBegin, Math.min(end, this.length) - this.#pieceBegin);
  }

  #add(piece: Uint8Array): void {
    this.#isConsistent = false;
    const body = this.#quantizer === undefined ? this.#afterHeader(piece) : piece;
    this.#quantizer?.add(body, (bytes, offset) => super.set(bytes, offset));
    this.#digests.push(createHash('sha256').update(piece).digest());
    this.#isConsistent = true;
    const { journalBytes = JOURNAL_BYTES } = this.#options;
    if (this.heldBytes - this.#savedBytes >= journalBytes && !this.#isSaving) void this.#saveInBackground();
  }

  /** Starts the quantizer once the header is complete. @returns the bytes that follow the header */
  #afterHeader(piece: Uint8Array): Uint8Array {
    const start = Buffer.concat([this.#header, piece]);
    const headerBytes = start.length < 8 ? Infinity : headerLengthOf(start);
    if (headerBytes > Math.min(MAX_HEADER_BYTES, this.length)) throw notQuantized('it is not a safetensors file');
    this.#header = start.subarray(0, headerBytes);
    if (start.length >= headerBytes) {
      this.#quantizer = new BaseQuantizer(this.#header, this.length, this.#options.quantization);
      this.#options.requireRoom(this.#quantizer.missingBytes);
    }
    return start.subarray(headerBytes);
  }

  /** @returns the function that writes the journal of this moment. Call it once the file is flushed. */
  #snapshot(): (() => void) | undefined {
    if (this.#options.isResumable !== true || this.#quantizer === undefined || !this.#isConsistent) return undefined;
    const { progress } = this.#quantizer;
    const [header, digests] = [[this.#header], this.#digests].map((parts) => Buffer.concat(parts).toString('base64'));
    const text = JSON.stringify({ header, digests, progress });
    return () => {
      if (this.#isChecked || !this.isUsable) return;
      writeFileAtomic(this.#journal, JSON.stringify({ text, checksum: crc32(text) }));
      this.#savedBytes = progress.position;
    };
  }

  /** Without a journal, the download is only repeated, so failures are ignored. */
  async #saveInBackground(): Promise<void> {
    const save = this.#snapshot();
    if (save === undefined) return;
    this.#isSaving = true;
    await this.flush()
      .then(save)
      .catch(() => {});
    this.#isSaving = false;
  }

  override checked(hash: string | null): void {
    if (!this.isUsable || (this.#isChecked && hash !== null)) return;
    const isVerified = hash === createHash('sha256').update(Buffer.concat(this.#digests)).digest('hex');
    if (isVerified) super.set(this.#quantizer!.header(hash), 0);
    this.#isChecked = true;
    removeFile(this.#journal);
    super.checked(isVerified ? hash : null);
    if (!isVerified && hash !== null) throw notQuantized('its bytes changed during the download');
  }

  override close(): void {
    const save = this.#isChecked || this.heldBytes <= this.#savedBytes ? undefined : this.#snapshot();
    if (save !== undefined)
      orUndefined(() => {
        this.flushNow();
        save();
      });
    super.close();
  }
}

const notQuantized = (reason: string): HelioError =>
  new HelioError('HELIO-4004', `The base model cannot be quantized: ${reason}.`, 'Start the island again.');
