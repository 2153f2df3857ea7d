/** Shows a run's training text as islands get it: rendered, tokenized and masked. */

import { trustedFiles } from '../../../data/loading/data-files.ts';
import { isPacked, openJobCorpus } from '../../../data/loading/job-data.ts';
import { runReadOptions } from '../../../data/loading/preparation.ts';
import type { Document } from '../../../data/text/records.ts';
import { tokenize } from '../../../data/text/tokenized-text.ts';
import { idOf, isMasked } from '../../../data/token-stream.ts';
import type { Tokenizer } from '../../../data/tokenizer.ts';
import { sourceJobs } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { BuiltinRun } from '../prepare/prepare-run.ts';

/** `masked` tokens are inputs only. `truncated` tokens exceed the context, and are never read. */
export type TokenRole = 'trained' | 'masked' | 'truncated';

export interface ShownToken {
  readonly text: string;
  readonly role: TokenRole;
  readonly isSpecial: boolean;
}

/** One training record with its loss mask. */
export interface RecordPreview {
  /** Its file and line. */
  readonly source: string;
  readonly kind: 'text' | 'prompt' | 'conversation' | 'pair';
  /** The chosen and the rejected answer of a pair. A template that rewrites earlier turns gives one per answer. */
  readonly sequences: readonly {
    /** Consecutive tokens with the same role. The text includes special tokens. */
    readonly segments: readonly { readonly role: TokenRole; readonly text: string }[];
    readonly tokens: number;
    readonly trainedTokens: number;
    /** Whether the sequence continues after these segments. */
    readonly hasMore: boolean;
  }[];
}

/** Plain text is cut to this length before it is tokenized, far beyond the tokens that are shown. */
const MAX_TEXT_CHARS = 50_000;
const MAX_TOKENS = { record: 65_536, text: 256 } as const;
const MAX_SEQUENCES = 2;

/** The first training documents of a text run, or of its first source; none for other data. */
export async function firstDocuments(run: BuiltinRun, count: number): Promise<readonly Document[]> {
  const { job, dataFolder, preparation, tokenizer } = run;
  if (preparation.kind !== 'text') return [];
  const source = sourceJobs(job)[0]!;
  const reading = runReadOptions(preparation.sources?.[0] ?? preparation, tokenizer);
  const { training } = await openJobCorpus(source, trustedFiles(source, dataFolder), reading);
  const first: Document[] = [];
  for (const each of training.documents()) {
    const document = each.conversation === undefined ? { ...each, text: each.text.slice(0, MAX_TEXT_CHARS) } : each;
    if (first.push(document) === count) break;
  }
  return first;
}

/** The first training record; undefined if the data are not text. */
export async function previewRecord(run: BuiltinRun): Promise<RecordPreview | undefined> {
  const [document] = await firstDocuments(run, 1);
  if (document === undefined) return undefined;
  const { source, rejected, conversation, prompt } = document;
  const kind = rejected ? 'pair' : conversation ? 'conversation' : prompt ? 'prompt' : 'text';
  const { tokens, documents: starts } = tokenize(run.tokenizer!, [document]);
  const sequences = Array.from(starts.subarray(0, MAX_SEQUENCES), (start, i) => {
    const length = (starts[i + 1] ?? tokens.length) - start;
    const shown = tokens.read(start, Math.min(length, MAX_TOKENS[kind === 'text' ? 'text' : 'record']));
    const segments: { role: TokenRole; text: string }[] = [];
    for (const { role, text } of describeTokens(run.tokenizer!, shown, run.job)) {
      if (segments.at(-1)?.role === role) segments.at(-1)!.text += text;
      else segments.push({ role, text });
    }
    const trainedTokens = shown.filter((token, at) => roleOf(token, at, run.job) === 'trained').length;
    return { segments, tokens: shown.length, trainedTokens, hasMore: length > shown.length };
  });
  return { source, kind, sequences };
}

/** A document with a row of its own has `context + 1` tokens, and nothing predicts the first. */
function roleOf(token: number, position: number, job: Job): TokenRole {
  if (isPacked(job)) return isMasked(token) ? 'masked' : 'trained';
  return position > job.context ? 'truncated' : isMasked(token) || position === 0 ? 'masked' : 'trained';
}

/** Decodes one token at a time. Tokens that each hold part of a character are joined. */
export function describeTokens(tokenizer: Tokenizer, tokens: Uint32Array, job: Job): ShownToken[] {
  const described: ShownToken[] = [];
  // A decoder drops the space before its first token, so each token is decoded after its predecessor.
  let [before, pending]: [number[], number[]] = [[], []];
  for (const [i, token] of tokens.entries()) {
    const id = idOf(token);
    const isSpecial = tokenizer.isSpecial(id);
    if (!isSpecial) pending.push(id);
    const text = isSpecial
      ? tokenizer.tokenOf(id)!
      : tokenizer.decode([...before, ...pending]).slice(tokenizer.decode(before).length);
    if (!isSpecial && text.endsWith('\ufffd') && pending.length < 4) continue;
    described.push({ text, role: roleOf(token, i, job), isSpecial });
    [before, pending] = [pending, []];
  }
  return described;
}
