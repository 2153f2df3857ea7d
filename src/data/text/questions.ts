import { HelioError } from '../../util/errors.ts';
import { ASSISTANT, type Conversation } from '../chat/conversation.ts';
import { PROMPT_CHAT_FIELDS, readConversation } from '../chat/read-conversation.ts';
import { asList, readMessage } from '../chat/read-messages.ts';
import { ReadingReport, shownName } from '../reading-report.ts';
import { type Field, foldField, isObject, type JsonObject, RecordFields } from '../record-fields.ts';
import {
  CHOICE_KEYS,
  CHOSEN,
  INSTRUCTIONS,
  MESSAGES,
  NAMES,
  REFERENCES,
  REJECTED,
  SYSTEM_PROMPTS,
  VERDICTS,
} from './field-names.ts';
import { hasChoices, takeChoices } from './multiple-choice.ts';
import { isPreferencePair, withoutInputWrapper } from './preference-pairs.ts';
import { promptParts } from './prompt-records.ts';
import { documentOfRecord } from './records.ts';

/** Reads a record in any layout of `records.ts` as a prompt and its reference answer, for RL and tasks. */

export interface Question {
  /** Undefined if the record has none. A conversation does not end with the assistant. */
  readonly prompt: string | Conversation | undefined;
  readonly answer: Field | undefined;
  /** The fields that have a value and were not used. */
  readonly unread: readonly string[];
}

export interface QuestionOptions {
  /** The field with the whole prompt: no input or choices are appended to it. */
  readonly promptField?: string | undefined;
  readonly answerField?: string | undefined;
  /** Whether a text prompt may become a conversation, to carry a system prompt, tools or template arguments. */
  readonly chat: boolean;
  /** Whether choices are listed below the prompt, and the answer becomes a letter. */
  readonly listsChoices?: boolean;
  readonly report?: ReadingReport | undefined;
}

export const PROMPT_FIELDS = [...NAMES.prompts, ...MESSAGES];

/** @throws HelioError HELIO-1003 */
export function readQuestion(record: JsonObject, source: string, options: QuestionOptions): Question {
  const { promptField, answerField, report } = options;
  const fields = new RecordFields(withoutInputWrapper(record), source);
  const isQuiz = options.listsChoices === true && promptField === undefined && hasChoices(fields);
  const answer = fields.take(
    answerField === undefined ? [...REFERENCES, ...(isQuiz ? CHOICE_KEYS : [])] : [answerField],
  );
  const needsAnswer = answer === undefined && answerField === undefined;
  if (
    /^(?:completion|response|output)$/i.test(answer?.name ?? '') &&
    /^false$/i.test(String(fields.peek(VERDICTS)?.value))
  )
    throw new HelioError(
      'HELIO-1003',
      `${source} has a label that is false, so its answer is no reference.`,
      'Keep only the records where it is true.',
    );
  const chosen =
    needsAnswer && (promptField === undefined || fields.peek(NAMES.prompts)?.name === promptField)
      ? chosenSideOf(record, fields, source, options)
      : undefined;
  if (chosen !== undefined) return chosen;
  // UltraChat has the first question in "prompt", and the answers only in "messages".
  const names = needsAnswer
    ? [...MESSAGES, ...NAMES.prompts]
    : ['prompt', ...INSTRUCTIONS, ...MESSAGES, ...NAMES.prompts];
  const field = fields.take(promptField === undefined ? names : [promptField]);
  const result = (prompt: Question['prompt'], given = answer): Question => ({
    prompt,
    answer: given && withoutMessage(given, source),
    unread: fields.unread().map(({ name }) => name),
  });
  if (field === undefined) return result(undefined);
  if (typeof field.value === 'object' || MESSAGES.includes(foldField(field.name))) {
    const list = asList(field.value, source, true);
    if (list === undefined) throw notText(source, field);
    const { prompt, reply } = withoutReply(readConversation(list, [], fields, source, report), source);
    if (reply !== undefined)
      report?.add(
        `The last assistant message is ${needsAnswer ? 'read as the answer' : 'removed from the prompt'}`,
        source,
      );
    return result(prompt, needsAnswer && reply ? { name: field.name, value: reply } : answer);
  }
  // Programming tasks have test cases in "input", which are for the reward.
  const contexts = NAMES.contexts.filter(
    (name) =>
      promptField === undefined && typeof fields.peek([name])?.value !== 'object' && fields.peek([name]) !== answer,
  );
  const parts = promptParts(fields, field, contexts);
  const system = options.chat ? undefined : fields.take(SYSTEM_PROMPTS);
  if (typeof system?.value === 'object') throw notText(source, system);
  if (system !== undefined) parts.unshift(system);
  if (parts.length > 1)
    report?.add(`${parts.map(({ name }) => shownName(name)).join(' + ')} is read as the prompt`, source);
  const choices = isQuiz && answer !== undefined ? takeChoices(fields, answer, source, report) : undefined;
  const content =
    parts.map(({ value }) => String(value)).join('\n\n') +
    (choices === undefined ? '' : choices.lines + (options.chat ? '' : '\n'));
  const isChat = options.chat && fields.peek(PROMPT_CHAT_FIELDS) !== undefined;
  const prompt = isChat ? readConversation([{ role: 'user', content }], [], fields, source, report) : content;
  return result(prompt, choices && { ...answer!, value: choices.letter });
}

const notText = (source: string, { name }: Field): HelioError =>
  new HelioError(
    'HELIO-1003',
    `The ${shownName(name)} at ${source} is neither text nor a list of messages.`,
    'Make it a string.',
  );

/** Splits off the assistant's last turn, which the model must not see. */
function withoutReply(conversation: Conversation, source: string) {
  const { messages } = conversation;
  const end = messages.findLastIndex(({ role }) => role !== ASSISTANT) + 1;
  if (end === 0)
    throw new HelioError('HELIO-1003', `${source} has no message of a user.`, 'Add the prompt, or remove the record.');
  return { prompt: { ...conversation, messages: messages.slice(0, end) }, reply: messages.slice(end).at(-1)?.content };
}

/** In TRL's conversational layout, a completion is a list with the assistant's message. */
function withoutMessage(answer: Field, source: string): Field {
  const last: unknown = Array.isArray(answer.value) ? answer.value.at(-1) : undefined;
  if (!isObject(last) || (last.role ?? last.from) === undefined) return answer;
  return { ...answer, value: readMessage(last, { source, label: 'the answer', report: undefined }).at(-1)!.content };
}

function chosenSideOf(
  record: JsonObject,
  fields: RecordFields,
  source: string,
  { chat, report }: QuestionOptions,
): Question | undefined {
  if (!isPreferencePair(fields)) return undefined;
  const findings = new ReadingReport();
  const document = documentOfRecord(record, source, undefined, { hasChatTemplate: chat, report: findings });
  if (document === undefined) return undefined;
  report?.add('The chosen side of a preference pair is read as the answer', source);
  const { prompt, reply } =
    document.conversation === undefined
      ? { prompt: document.prompt, reply: document.text }
      : withoutReply(document.conversation, source);
  const unread = [fields.peek(REJECTED)!.name, ...findings.unreadFields()];
  return { prompt, answer: { name: fields.peek(CHOSEN)!.name, value: reply }, unread };
}
