/** Tokenizes preference pairs as TRL's `DPOTrainer` does. */
import { HelioError } from '../../util/errors.ts';
import { type Conversation, isTrained } from '../chat/conversation.ts';
import { chatEncoder } from '../chat/encode-chat.ts';
import { templatePicker } from '../chat/fit-template.ts';
import { MASKED } from '../token-stream.ts';
import type { Tokenizer } from '../tokenizer.ts';
import type { Document } from './records.ts';

type Ids = readonly number[];

/** The ids of a prompt alone, and of the prompt with one of its answers. */
interface Side {
  readonly prompt: Ids;
  readonly whole: Ids;
}

/**
 * Returns a function that gives the chosen and the rejected record, with the prompt masked. Unlike in supervised
 * training, every token after the prompt is a target, including the template's.
 *
 * @throws HelioError as {@link chatEncoder}
 */
export function pairEncoder(tokenizer: Tokenizer): (chosen: Document, rejected: Document) => readonly Ids[] {
  let chatSide: ReturnType<typeof chatSides> | undefined;
  const sideOf = ({ source, prompt = '', text, conversation }: Document): Side => {
    if (conversation === undefined) {
      const encode = (part: string): Ids => [...tokenizer.before, ...tokenizer.encode(part, 'begins')];
      return { prompt: encode(prompt), whole: [...encode(prompt + text), ...tokenizer.after] };
    }
    try {
      chatSide ??= chatSides(tokenizer);
      return chatSide(conversation);
    } catch (cause) {
      // The supervised encoder explains a missing template and a rejected conversation.
      chatEncoder(tokenizer)(conversation, source);
      throw new HelioError(
        'HELIO-1003',
        `The chat template cannot be applied to the prompt of ${source}: ${(cause as Error).message}.`,
        'Begin the chosen and the rejected conversation with the same user message.',
        { cause },
      );
    }
  };
  return (chosen, rejected) => {
    const sides = [sideOf(chosen), sideOf(rejected)];
    // A token may span the end of the prompt. The answers then begin before that token.
    const masked = Math.min(...sides.map(sharedLength));
    return sides.map(({ whole }) => whole.map((id, i) => (i < masked ? MASKED + id : id)));
  };
}

function chatSides(tokenizer: Tokenizer): (conversation: Conversation) => Side {
  if (tokenizer.chatTemplate === undefined) throw new TypeError('the tokenizer has none');
  const pick = templatePicker(tokenizer);
  return (given) => {
    const { template, adapt } = pick(given);
    const conversation = adapt(given);
    const { messages } = conversation;
    const encode = (count: number, isPrompt: boolean): Ids =>
      tokenizer.encode(template.render(conversation, messages.slice(0, count), isPrompt).text);
    return { prompt: encode(messages.findIndex(isTrained), true), whole: encode(messages.length, false) };
  };
}

function sharedLength({ prompt, whole }: Side): number {
  const first = prompt.findIndex((id, i) => id !== whole[i]);
  return first === -1 ? prompt.length : first;
}

/**
 * Batches find a pair by its position, so a single record among pairs would swap chosen and rejected answers.
 *
 * @param arePairs whether the run trains on preference pairs
 * @throws HelioError HELIO-1003 if the document is of the other kind
 */
export function checkPairing(document: Document, arePairs: boolean): Document {
  if ((document.rejected !== undefined) === arePairs) return document;
  throw new HelioError(
    'HELIO-1003',
    arePairs
      ? `${document.source} has no chosen and rejected answer, but the run trains on preference pairs.`
      : `${document.source} is a preference pair, but the run trains on single records.`,
    'Keep preference pairs and other records in separate files, and train on them in separate runs.',
  );
}
