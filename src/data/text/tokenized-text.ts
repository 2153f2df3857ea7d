import { closeSync, fstatSync, fsyncSync, openSync, readFileSync, readSync, rmSync, writeSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { bytesOf, makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { renamePath } from '../../util/platform/files.ts';
import { chatCounter, withEncodedChats } from '../chat/encode-chat.ts';
import { bytesPerTokenOf, decodeTokens, encodeTokens, MASKED, streamOf, type TokenStream } from '../token-stream.ts';
import type { Tokenizer } from '../tokenizer.ts';
import type { Document, Passages } from './corpus.ts';
import { pairEncoder } from './encode-pairs.ts';

/**
 * Tokens in a file of little-endian uint16 (highest bit: masked) or uint32. Node has no mmap, but positioned reads use
 * the page cache just as well, and nothing is held in the process.
 *
 * @throws HelioError HELIO-3001 when the file has an unexpected size
 */
export class TokenFile implements TokenStream {
  readonly length: number;
  readonly #descriptor: number;
  readonly #bytesPerToken: 2 | 4;

  constructor(file: string, length: number, bytesPerToken: 2 | 4) {
    this.#descriptor = openSync(file, 'r');
    this.#bytesPerToken = bytesPerToken;
    this.length = length;
    const { size } = fstatSync(this.#descriptor);
    if (size === length * bytesPerToken) return;
    this.close();
    throw new HelioError(
      'HELIO-3001',
      `${file} has ${size} bytes instead of ${length * bytesPerToken}.`,
      'Delete its folder: the text is then tokenized again.',
    );
  }

  read(from: number, count: number): Uint32Array {
    const bytes = new Uint8Array(count * this.#bytesPerToken);
    for (let at = 0; at < bytes.length;) {
      const got = readSync(this.#descriptor, bytes, at, bytes.length - at, from * this.#bytesPerToken + at);
      if (got === 0) throw new RangeError(`tokens ${from} to ${from + count} of ${this.length}`);
      at += got;
    }
    return decodeTokens(this.#bytesPerToken === 4 ? new Uint32Array(bytes.buffer) : new Uint16Array(bytes.buffer));
  }

  close(): void {
    closeSync(this.#descriptor);
  }
}

/** A long text is tokenized in pieces of about this many characters, so that no single call gets megabytes. */
const PIECE_LENGTH = 16_384;
/** Characters on each side of a candidate split point that are tokenized to check it. */
const MARGIN = 256;
/** Candidate split points to try before giving up. */
const MAX_TRIES = 64;
/** A longer piece is split even if that may change its tokens. */
const MAX_PIECE_LENGTH = 2 ** 22;

/** Pieces of a text that can be tokenized separately, and the remainder. */
export interface Pieces {
  readonly whole: readonly string[];
  readonly rest: string;
}

/**
 * Splits a text at token boundaries, so that tokenizing the pieces gives the same ids as tokenizing the whole.
 *
 * @param complete whether the text ends here. If not, its tail is returned as `rest`, because later text may change its
 * tokens.
 */
export function cutText(tokenizer: Tokenizer, text: string, complete: boolean): Pieces {
  const whole: string[] = [];
  let from = 0;
  while (text.length - from > 2 * PIECE_LENGTH) {
    const at = findSplit(tokenizer, text, from + PIECE_LENGTH) ?? characterBoundary(text, from + MAX_PIECE_LENGTH);
    if (at === undefined || text.length - at < MARGIN) break;
    whole.push(text.slice(from, at));
    from = at;
  }
  const rest = text.slice(from);
  if (!complete) return { whole, rest };
  return { whole: rest === '' ? whole : [...whole, rest], rest: '' };
}

/** A split point that is not inside a surrogate pair. */
function characterBoundary(text: string, at: number): number | undefined {
  if (at >= text.length) return undefined;
  return (text.codePointAt(at - 1) ?? 0) > 0xffff ? at - 1 : at;
}

/** The next line break, or else the next space, at which splitting does not change the tokens. */
function findSplit(tokenizer: Tokenizer, text: string, from: number): number | undefined {
  for (const candidates of [/(?<=\S\n)(?=\S)/g, /(?<=\S)(?= \S)/g]) {
    candidates.lastIndex = from;
    for (let tries = 0; tries < MAX_TRIES; tries++) {
      const at = candidates.exec(text)?.index;
      if (at === undefined) break;
      if (isSafeSplit(tokenizer, text, at)) return at;
      candidates.lastIndex = at + 1;
    }
  }
  return undefined;
}

function isSafeSplit(tokenizer: Tokenizer, text: string, at: number): boolean {
  const [left, right] = [text.slice(Math.max(0, at - MARGIN), at), text.slice(at, at + MARGIN)];
  const together = tokenizer.encode(left + right, 'goes on');
  const apart = [...tokenizer.encode(left, 'goes on'), ...tokenizer.encode(right, 'goes on')];
  return together.length === apart.length && together.every((id, i) => id === apart[i]);
}

/** Concatenated token ids, with an end-of-text token after each document, and each document's start offset. */
export interface TokenizedText {
  readonly tokens: TokenStream;
  /** A preference pair is two consecutive documents: chosen, then rejected. */
  readonly documents: Float64Array;
}

export interface TokenizeOptions {
  /** Cache folder for the tokens of a large text. */
  readonly folder: string;
  /** Identifies the text and the tokenizer. The cache is rebuilt when the key changes. */
  readonly key: string;
  /** Bytes of text up to which tokens are kept in memory. */
  readonly memoryBytes?: number;
  readonly onProgress?: (share: number) => void;
}

/** Text up to this size is tokenized in memory, without a cache. */
const MEMORY_BYTES = 64 * 2 ** 20;
const BLOCK_TOKENS = 2 ** 18;

/** Tokenizes a small text into memory. @param onStart is called with the source of each entry of `documents` */
export function tokenize(
  tokenizer: Tokenizer,
  documents: Iterable<Document>,
  onStart?: (document: Document) => void,
): TokenizedText {
  const blocks: Uint32Array[] = [];
  const starts = eachBlock(tokenizer, documents, (block) => blocks.push(block), onStart);
  const all = new Uint32Array(blocks.reduce((sum, block) => sum + block.length, 0));
  let at = 0;
  for (const block of blocks) {
    all.set(block, at);
    at += block.length;
  }
  return { tokens: streamOf(all), documents: starts };
}

/** The tokens that {@link tokenize} gives, counted without keeping them. */
export function countTokens(tokenizer: Tokenizer, documents: Iterable<Document>): number {
  let tokens = 0;
  eachBlock(tokenizer, documents, ({ length }) => {
    tokens += length;
  });
  return tokens;
}

/** The documents that {@link tokenize} gives, with a preference pair counted once. Nothing is tokenized. */
export function countRecords(tokenizer: Tokenizer, documents: Iterable<Document>): number {
  const countChat = chatCounter(tokenizer);
  let records = 0;
  for (const { conversation, rejected, continues, source } of documents) {
    if (conversation !== undefined && rejected === undefined) records += countChat(conversation, source);
    else if (continues !== true) records++;
  }
  return records;
}

/** A cache without `documentBytes`, as up to version 0.4.0, cannot be checked and is rebuilt. */
const metaSchema = z.object({ key: z.string(), length: z.int().min(0), documentBytes: z.int().min(0) });

/** Tokenizes a text; a large one only once, into cached files. @throws HelioError HELIO-3002 when the disk is full */
export function tokenizePassages(tokenizer: Tokenizer, passages: Passages, options: TokenizeOptions): TokenizedText {
  if (passages.bytes <= (options.memoryBytes ?? MEMORY_BYTES)) return tokenize(tokenizer, passages.documents());
  const [tokenFile, documentFile, metaFile] = ['tokens.bin', 'documents.bin', 'meta.json'].map((name) =>
    path.join(options.folder, name),
  ) as [string, string, string];
  const bytesPerToken = bytesPerTokenOf(tokenizer.vocabularySize);
  const meta = readRebuildable(metaFile, metaSchema);
  const isCurrent =
    meta?.key === options.key &&
    bytesOf(tokenFile) === meta.length * bytesPerToken &&
    bytesOf(documentFile) === meta.documentBytes;
  // Stale metadata must not survive a crash while the files are rewritten.
  if (!isCurrent) rmSync(metaFile, { force: true });
  const length = isCurrent
    ? meta.length
    : writeTokens(tokenizer, passages, tokenFile, documentFile, bytesPerToken, options.onProgress);
  if (!isCurrent)
    writeFileAtomic(metaFile, JSON.stringify({ key: options.key, length, documentBytes: bytesOf(documentFile) }));
  const bytes = readFileSync(documentFile);
  return {
    tokens: new TokenFile(tokenFile, length, bytesPerToken),
    documents: new Float64Array(bytes.buffer.slice(bytes.byteOffset, bytes.byteOffset + bytes.byteLength)),
  };
}

/** Writes the token file atomically. @returns the token count */
function writeTokens(
  tokenizer: Tokenizer,
  passages: Passages,
  tokenFile: string,
  documentFile: string,
  bytesPerToken: 2 | 4,
  onProgress: TokenizeOptions['onProgress'],
): number {
  const temporary = `${tokenFile}.tmp`;
  let length = 0;
  let seenCharacters = 0;
  const counted = function* (): Generator<Document> {
    for (const document of passages.documents()) {
      yield document;
      seenCharacters += document.text.length;
      onProgress?.(Math.min(1, seenCharacters / passages.bytes));
    }
  };
  try {
    makeFolder(path.dirname(tokenFile));
    const descriptor = openSync(temporary, 'w');
    try {
      const starts = eachBlock(tokenizer, counted(), (block) => {
        const bytes = encodeTokens(block, bytesPerToken);
        for (let at = 0; at < bytes.length;) at += writeSync(descriptor, bytes, at);
        length += block.length;
      });
      fsyncSync(descriptor);
      writeFileAtomic(documentFile, new Uint8Array(starts.buffer));
    } finally {
      closeSync(descriptor);
    }
    renamePath(temporary, tokenFile);
  } catch (error) {
    rmSync(temporary, { force: true });
    throw explainSystemError(error, `write the text's tokens to ${tokenFile}`);
  }
  return length;
}

/** Calls `take` with each block of tokens. @returns the start offset of each document */
function eachBlock(
  tokenizer: Tokenizer,
  documents: Iterable<Document>,
  take: (block: Uint32Array) => void,
  onStart?: (document: Document) => void,
): Float64Array {
  const starts: number[] = [];
  let block = new Uint32Array(BLOCK_TOKENS);
  let [used, done] = [0, 0];
  const put = (id: number): void => {
    block[used++] = id;
    if (used < BLOCK_TOKENS) return;
    take(block);
    done += used;
    block = new Uint32Array(BLOCK_TOKENS);
    used = 0;
  };
  let open: OpenDocument | undefined;
  const putText = (text: string, complete: boolean): void => {
    const { whole, rest } = cutText(tokenizer, open!.rest + text, complete);
    for (const piece of whole) {
      for (const id of tokenizer.encode(piece, open!.place)) put(id);
      open!.place = 'goes on';
    }
    open!.rest = rest;
  };
  const encodePair = pairEncoder(tokenizer);
  for (const [document, chat] of withEncodedChats(tokenizer, documents)) {
    const { text, prompt, continues, rejected } = document;
    const records = rejected === undefined ? chat : encodePair(document, rejected);
    if (records !== undefined) {
      for (const ids of records) {
        starts.push(done + used);
        onStart?.(document);
        for (const id of ids) put(id);
      }
      continue;
    }
    if (open === undefined) {
      starts.push(done + used);
      onStart?.(document);
      // A begin-of-text token is never a target.
      for (const id of tokenizer.before) put(MASKED + id);
      open = { rest: '', place: 'begins' };
    }
    if (prompt !== undefined && prompt !== '') {
      for (const piece of cutText(tokenizer, prompt, true).whole) {
        for (const id of tokenizer.encode(piece, open.place)) put(MASKED + id);
        open.place = 'goes on';
      }
    }
    putText(text, continues !== true);
    if (continues === true) continue;
    for (const id of tokenizer.after) put(id);
    open = undefined;
  }
  if (open !== undefined) putText('', true);
  take(block.slice(0, used));
  return Float64Array.from(starts);
}

/** A document that continues, with its text that is not encoded yet. */
interface OpenDocument {
  rest: string;
  place: 'begins' | 'goes on';
}
