import type { Example, Generation, GenerationEvent } from '../../api/schemas/inference.ts';
import type { RunDescription } from '../../coordinator/run/checkpoints/run-description.ts';
import type { CalledTool } from '../../data/answers/tool-calls.ts';
import type { ReplyPiece } from '../../data/text/reply-stream.ts';
import type { ExportOptions } from '../../ml/artifacts/model/export-model.ts';
import type { HelioError } from '../../util/errors.ts';
import type { Chat } from './chat-prompt.ts';

/** The messages between the host (`model-runner.ts`) and its inference process (`model-process.ts`). */

export type { RunDescription };

export type Weights = {
  /** Equal keys mean equal weights. */
  readonly key: string;
  /** The run's folder. */
  readonly folder: string;
} & (
  | { readonly kind: 'final' }
  | { readonly kind: 'base'; readonly run: RunDescription | undefined }
  /** `blobs` names the hashes by part. The host copies these blobs to the process's scratch folder first. */
  | { readonly kind: 'checkpoint'; readonly run: RunDescription; readonly blobs: Readonly<Record<string, string>> }
);

export interface Upload {
  /** The user's name for the file, for messages. */
  readonly name: string;
  readonly bytes: Uint8Array;
}

/** The OpenAI adapter's additions to a request. */
export type TextRequest = Omit<Generation, 'temperature'> & {
  /** With `chat`, the three sampling settings default to the model's own. */
  readonly temperature?: number | undefined;
  readonly topP?: number | undefined;
  /** 0 keeps all tokens. */
  readonly topK?: number | undefined;
  /** Replaces `messages`. The reply's text is then reported by `part`, and its tool calls with the result. */
  readonly chat?: Chat;
  /** Refuses an input that exceeds the context, instead of ignoring its beginning. */
  readonly needsWholeInput?: boolean;
  /** With `chat`: leaves out the oldest turns, but no system message, until an answer has room. */
  readonly dropsOldTurns?: boolean;
};

export interface TokenCounts {
  readonly promptTokens: number;
  readonly completionTokens: number;
}

export interface Generated extends TokenCounts {
  readonly calls?: readonly CalledTool[];
  /** Whether the reply ended because it filled the model's context. */
  readonly isContextFull?: boolean;
  /** How many messages `dropsOldTurns` left out. */
  readonly droppedMessages?: number;
}

export type Task = { readonly weights: Weights } & (
  | { readonly kind: 'generate'; readonly generation: TextRequest; readonly threads: number }
  | { readonly kind: 'predict'; readonly example: Example }
  | { readonly kind: 'export'; readonly options: Required<ExportOptions> }
);

export type Progress = Extract<GenerationEvent, { readonly kind: 'status' | 'text' | 'notice' }> & {
  readonly part?: ReplyPiece['kind'];
};

export type Request = Task | { readonly kind: 'cancel' };

export type Reply =
  | Progress
  | { readonly kind: 'result'; readonly value: unknown }
  | ({ readonly kind: 'error' } & ReturnType<HelioError['toJSON']>);

/** The subfolder of the scratch folder that holds a checkpoint's blobs. */
export const BLOBS = 'blobs';
