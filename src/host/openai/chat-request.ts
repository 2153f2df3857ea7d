/**
 * A request for a chat completion. Bookkeeping is ignored and limits are clamped. A field that would change the answer
 * is applied or refused, and so an unknown field is refused, as by OpenAI.
 */
import { randomInt } from 'node:crypto';
import { z } from 'zod';
import { MAX_NEW_TOKENS } from '../../api/schemas/inference.ts';
import type { Tool } from '../../data/answers/tool-calls.ts';
import { MAX_MESSAGES, type Message } from '../../data/chat/conversation.ts';
import { isObject } from '../../data/record-fields.ts';
import { parseExactJson } from '../../util/formats/json-records.ts';
import type { TextRequest } from '../inference/tasks.ts';
import { BOOKKEEPING, ignored, only } from './wire.ts';

const MAX_NESTING = 64;
const MAX_STOPS = 32;

const isShallow = (value: unknown, depth = 0): boolean =>
  typeof value !== 'object' ||
  value === null ||
  (depth < MAX_NESTING && Object.values(value).every((each) => isShallow(each, depth + 1)));

/** Passed on as it is, because the order of its keys is part of the prompt. */
const jsonObject = z.custom<Readonly<Record<string, unknown>>>(
  (value) => isObject(value) && isShallow(value),
  `must be a JSON object with at most ${MAX_NESTING} levels`,
);

const functionTool = z.object({ type: z.literal('function'), function: z.object({ name: z.string().min(1) }) });
const toolSchema = z.custom<Tool>(
  (value) => functionTool.safeParse(value).success && isShallow(value),
  `only functions with a name and at most ${MAX_NESTING} levels are supported`,
);

const callSchema = z.object({
  id: z.string().optional(),
  type: z.literal('function').default('function'),
  function: z.object({
    name: z.string(),
    arguments: z.preprocess((given) => (typeof given === 'string' ? parseExactJson(given || '{}') : given), jsonObject),
  }),
});

const textParts = z
  .array(z.object({ type: z.literal('text'), text: z.string() }))
  .transform((parts) => parts.map(({ text }) => text).join(''));

/** Not strict, because clients send an earlier response's message back with fields of their own. */
const messageSchema = z
  .object({
    role: z.enum(
      ['system', 'developer', 'user', 'assistant', 'tool'],
      'only system, developer, user, assistant and tool are supported',
    ),
    content: z.union([z.string(), textParts], 'only text is supported').optional(),
    name: z.string().optional(),
    reasoning_content: z.string().optional(),
    tool_calls: z.array(callSchema).optional(),
    tool_call_id: z.string().optional(),
    function_call: only(null),
    audio: only(null),
    images: only([]),
  })
  .refine(({ role, content }) => content !== undefined || role === 'assistant', {
    path: ['content'],
    error: 'is required',
  });

const wholeNumber = z.number().refine(Number.isInteger, 'must be a whole number');
/** Clients of llama.cpp and Ollama send -1 for no limit. */
const tokenLimit = wholeNumber
  .refine((limit) => limit > 0 || limit === -1, 'must be at least 1')
  .transform((limit) => (limit === -1 ? MAX_NEW_TOKENS : Math.min(limit, MAX_NEW_TOKENS)))
  .default(MAX_NEW_TOKENS);
const stop = z.string().max(200);

export const chatSchema = z.strictObject({
  model: z.string().min(1).max(200),
  messages: z
    .array(messageSchema)
    .min(1)
    .max(MAX_MESSAGES)
    .refine((messages) => !messages.at(-1)?.tool_calls?.length, 'the results of the last tool calls are missing'),
  max_completion_tokens: tokenLimit,
  max_tokens: tokenLimit,
  temperature: z.number().min(0).max(2).optional(),
  top_p: z.number().min(0).max(1).optional(),
  top_k: z.int().min(-1).optional(),
  seed: wholeNumber.optional(),
  stop: z
    .union([stop, z.array(stop).max(MAX_STOPS)], `must be up to ${MAX_STOPS} short texts`)
    .transform((given) => [given].flat().filter((each) => each !== ''))
    .default([]),
  stream: z.boolean().default(false),
  stream_options: z.object({ include_usage: z.boolean().optional() }).optional(),
  tools: z.array(toolSchema).default([]),
  tool_choice: z
    .enum(['auto', 'none'], 'only "auto" or "none" is supported, since this server cannot force a call')
    .optional(),
  parallel_tool_calls: z.boolean().default(true),
  reasoning_effort: z.string().max(20).optional(),
  chat_template_kwargs: jsonObject.optional(),
  ...BOOKKEEPING,
  ...ignored('metadata', 'store', 'service_tier', 'prediction', 'chat_id', 'session_id', 'keep_alive'),
  ...ignored('prompt_cache_key', 'prompt_cache_retention', 'prompt_cache_options', 'cache_prompt'),
  n: only(1),
  frequency_penalty: only(0),
  presence_penalty: only(0),
  repetition_penalty: only(1),
  min_p: only(0),
  logit_bias: only({}),
  logprobs: only(false),
  top_logprobs: only(0),
  modalities: only(['text']),
  verbosity: only('medium'),
  functions: only([]),
  function_call: only('none', 'auto'),
  response_format: only({ type: 'text' }),
});
export type ChatRequest = z.output<typeof chatSchema>;

export function generationOf(request: ChatRequest): TextRequest {
  const { reasoning_effort: effort, seed, top_k: topK } = request;
  const thinking = effort && { reasoning_effort: effort, enable_thinking: effort !== 'none' };
  return {
    model: 'trained',
    chat: {
      messages: messagesOf(request),
      tools: request.tool_choice === 'none' ? [] : request.tools,
      variables: { ...thinking, ...request.chat_template_kwargs },
    },
    maxTokens: Math.min(request.max_completion_tokens, request.max_tokens),
    temperature: request.top_p === 0 ? 0 : request.temperature,
    topP: request.top_p === 0 ? 1 : request.top_p,
    topK: topK === -1 ? 0 : topK,
    seed: seed === undefined ? randomInt(2 ** 32) : seed >>> 0,
    needsWholeInput: true,
  };
}

/** Templates test whether a key exists, and some name the tool beside its result. */
function messagesOf({ messages }: ChatRequest): readonly Message[] {
  const called = new Map<string | undefined, string>();
  const converted = messages.map(({ role, content = '', tool_calls: calls = [], ...others }): Message => {
    for (const { id, function: tool } of calls) called.set(id, tool.name);
    return {
      role: role === 'developer' ? 'system' : role,
      content,
      ...(role === 'tool' && { name: called.get(others.tool_call_id) }),
      ...others,
      ...(calls.length > 0 && { tool_calls: calls }),
    };
  });
  // A last message of the assistant is continued. An empty one is a client's placeholder for the reply.
  const { role, content } = converted.at(-1)!;
  return role === 'assistant' && String(content).trim() === '' && converted.length > 1
    ? converted.slice(0, -1)
    : converted;
}
