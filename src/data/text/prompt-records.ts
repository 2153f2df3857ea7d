/** Reads records that have a prompt and its completion, including Alpaca instructions and multiple-choice questions. */
import { ASSISTANT } from '../chat/conversation.ts';
import { REASONING_FIELDS } from '../chat/read-messages.ts';
import { shownName } from '../reading-report.ts';
import { type Field, foldField, isObject, type RecordFields } from '../record-fields.ts';
import type { Document } from './document.ts';
import { INSTRUCTIONS, isBeforeV4, SYSTEM_PROMPTS } from './field-names.ts';
import { takeChoices } from './multiple-choice.ts';
import { chatOf, type Reading, textIn, turnsIn } from './record-reading.ts';

/**
 * A prompt and its completion: strings, lists of messages, or an Alpaca instruction with its input.
 *
 * @param instruction the field that the run names as the prompt
 */
export function readPromptAndCompletion(
  reading: Reading,
  given: Field,
  isQuiz = false,
  instruction?: Field,
): Document | undefined {
  const { fields, source, report, hasChatTemplate } = reading;
  const completion = isBeforeV4(reading.version) ? given : firstAnswerIn(given, reading);
  const prompt = instruction ?? fields.take(reading.prompts);
  if (Array.isArray(prompt?.value) || Array.isArray(completion.value)) {
    const before = prompt === undefined ? [] : turnsIn(prompt, 'user', reading);
    return chatOf(reading, before, turnsIn(completion, ASSISTANT, reading));
  }
  const parts = promptParts(fields, prompt, reading.contexts);
  const choices = isQuiz ? takeChoices(fields, completion, source, report) : undefined;
  const joined = (): string => parts.map((part) => textIn(part, reading)).join('\n\n') + (choices?.lines ?? '');
  const text = choices?.letter ?? textIn(completion, reading);
  const isInstruction =
    prompt !== undefined && (prompt === instruction || INSTRUCTIONS.includes(foldField(prompt.name)));
  const needsChat = fields.peek(['history', 'tools', 'functions', 'chat_template_kwargs', ...REASONING_FIELDS]);
  const system = fields.peek(SYSTEM_PROMPTS);
  const isChat = needsChat !== undefined || (hasChatTemplate === true && (isInstruction || system !== undefined));
  if (!isChat && system !== undefined) parts.unshift(fields.take([system.name])!);
  const names = parts.map(({ name }) => shownName(name)).join(' + ');
  if (isChat || (names !== '' && names !== '"prompt"') || completion.name !== 'completion')
    report?.add(
      `${names || 'Nothing'} is read as ${isChat ? "the user's message" : 'the prompt'}, and ${shownName(completion.name)} as ${isChat ? "the assistant's" : 'its completion'}`,
      source,
    );
  if (!isChat) return { source, prompt: joined() + (choices === undefined ? '' : '\n'), text };
  return chatOf(reading, [{ role: 'user', content: joined() }], [{ role: ASSISTANT, content: text }]);
}

/** The fields of which a prompt consists: the instruction, followed by its input or context. */
export function promptParts(fields: RecordFields, prompt: Field | undefined, contexts: readonly string[]): Field[] {
  const more = contexts.flatMap((name) => fields.take([name]) ?? []).filter(({ name }) => name !== prompt?.name);
  return prompt === undefined ? more : [prompt, ...more];
}

/** A list of accepted answers, also as SQuAD nests it; undefined for any other value. */
export function acceptedAnswersIn(value: unknown): readonly unknown[] | undefined {
  const list = isObject(value) ? value.text : value;
  return Array.isArray(list) && list.length > 0 && list.every((each) => typeof each !== 'object') ? list : undefined;
}

function firstAnswerIn(field: Field, { report, source }: Reading): Field {
  const answers = /answer|target|truth/i.test(field.name) ? acceptedAnswersIn(field.value) : undefined;
  if (answers === undefined) return field;
  if (answers.length > 1) report?.add(`Only the first entry of ${shownName(field.name)} is trained on`, source);
  return { ...field, value: answers[0] };
}
