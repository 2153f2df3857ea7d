import { closeSync, existsSync, fsyncSync, openSync, readFileSync, renameSync, rmSync, writeSync } from 'node:fs';
import path from 'node:path';
import { explainSystemError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { chatEncoder } from '../chat/encode-chat.ts';
import { cutText } from '../text-pieces.ts';
import { TokenFile } from '../token-file.ts';
import { bytesPerTokenOf, encodeTokens, MASKED, streamOf, type TokenStream } from '../token-stream.ts';
import type { Tokenizer } from '../tokenizer.ts';
import type { Document, Passages } from './corpus.ts';

/** Concatenated token ids, with an end-of-text token after each document, and each document's start offset. */
export interface TokenizedText {
  readonly tokens: TokenStream;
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
/** Size of the write buffer. */
const BLOCK_TOKENS = 2 ** 18;

/** Tokenizes a small text into memory. */
export function tokenize(tokenizer: Tokenizer, documents: Iterable<Document>): TokenizedText {
  const blocks: Uint32Array[] = [];
  const starts = eachBlock(tokenizer, documents, (block) => blocks.push(block));
  const all = new Uint32Array(blocks.reduce((sum, block) => sum + block.length, 0));
  let at = 0;
  for (const block of blocks) {
    all.set(block, at);
    at += block.length;
  }
  return { tokens: streamOf(all), documents: starts };
}

/** Tokenizes a text; a large one only once, into cached files. @throws HelioError HELIO-3002 when the disk is full */
export function tokenizePassages(tokenizer: Tokenizer, passages: Passages, options: TokenizeOptions): TokenizedText {
  if (passages.bytes <= (options.memoryBytes ?? MEMORY_BYTES)) return tokenize(tokenizer, passages.documents());
  const [tokenFile, documentFile, metaFile] = ['tokens.bin', 'documents.bin', 'meta.json'].map((name) =>
    path.join(options.folder, name),
  ) as [string, string, string];
  const bytesPerToken = bytesPerTokenOf(tokenizer.vocabularySize);
  if (!isCurrent(metaFile, options.key)) {
    // Stale metadata must not survive a crash while the files are rewritten.
    rmSync(metaFile, { force: true });
    const length = writeTokens(tokenizer, passages, tokenFile, documentFile, bytesPerToken, options.onProgress);
    writeFileAtomic(metaFile, JSON.stringify({ key: options.key, length }));
  }
  const { length } = JSON.parse(readFileSync(metaFile, 'utf8')) as { length: number };
  const bytes = readFileSync(documentFile);
  return {
    tokens: new TokenFile(tokenFile, length, bytesPerToken),
    documents: new Float64Array(bytes.buffer.slice(bytes.byteOffset, bytes.byteOffset + bytes.byteLength)),
  };
}

function isCurrent(metaFile: string, key: string): boolean {
  if (!existsSync(metaFile)) return false;
  try {
    return (JSON.parse(readFileSync(metaFile, 'utf8')) as { key?: unknown }).key === key;
  } catch {
    return false;
  }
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
        for (let at = 0; at < bytes.length; ) at += writeSync(descriptor, bytes, at);
        length += block.length;
      });
      fsyncSync(descriptor);
      writeFileAtomic(documentFile, new Uint8Array(starts.buffer));
    } finally {
      closeSync(descriptor);
    }
    renameSync(temporary, tokenFile);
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
  const encodeChat = chatEncoder(tokenizer);
  for (const { source, text, prompt, conversation, continues } of documents) {
    if (conversation !== undefined) {
      for (const ids of encodeChat(conversation, source)) {
        starts.push(done + used);
        for (const id of ids) put(id);
      }
      continue;
    }
    if (open === undefined) {
      starts.push(done + used);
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
