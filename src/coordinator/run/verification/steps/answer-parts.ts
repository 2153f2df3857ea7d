import { ANSWER_PART_BYTES, type AnswerPart } from '../../../../exchange/protocol/step-checks.ts';
import type { CheckFiles } from './check-files.ts';

/** Assembles the answers of one connection on disk. Parts are verified concurrently, so they may arrive out of order. */
export class AnswerParts {
  readonly #files: CheckFiles;
  readonly #key: string;
  readonly #uploads = new Map<
    string,
    { readonly bytes: number; readonly parts: Set<number>; written: Promise<void> }
  >();

  constructor(files: CheckFiles, key: string) {
    this.#files = files;
    this.#key = key;
  }

  /** @returns undefined until the answer is complete; then whether it could be stored */
  async add({ id, index, bytes }: AnswerPart, payload: Uint8Array): Promise<boolean | undefined> {
    const offset = index * ANSWER_PART_BYTES;
    if (payload.length !== Math.min(ANSWER_PART_BYTES, bytes - offset)) return undefined;
    const upload = this.#uploads.get(id) ?? { bytes, parts: new Set<number>(), written: Promise.resolve() };
    this.#uploads.set(id, upload);
    if (upload.bytes !== bytes || upload.parts.has(index)) return undefined;
    const isLast = upload.parts.add(index).size === Math.ceil(bytes / ANSWER_PART_BYTES);
    upload.written = upload.written.then(() =>
      this.#files.writePart({ key: this.#key, id }, offset, payload, isLast ? bytes : undefined),
    );
    const isWritten = await upload.written.then(
      () => true,
      () => false,
    );
    if (isLast) this.#uploads.delete(id);
    return isLast ? isWritten : undefined;
  }
}
