import type { Conversation } from '../chat/conversation.ts';

/** A document, or a piece of a long one. */
export interface Document {
  readonly source: string;
  readonly text: string;
  /** The prompt that precedes the text. Its tokens are masked in the loss. */
  readonly prompt?: string;
  /** A chat; the loss counts the assistant's turns. `text` is then its content without the template. */
  readonly conversation?: Conversation;
  /** Whether the next piece of text continues the same document. */
  readonly continues?: boolean;
  /** In a preference pair, the same prompt with the rejected answer. The document itself has the chosen one. */
  readonly rejected?: Document;
}
