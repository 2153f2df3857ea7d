/** OpenAI's models and chat completions, for the models of a catalog. */

import { randomUUID } from 'node:crypto';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import type { CalledTool } from '../../data/answers/tool-calls.ts';
import { HelioError } from '../../util/errors.ts';
import { exactJson } from '../../util/formats/exact-json.ts';
import type { Api, ApiOptions } from '../api/context.ts';
import type { Generated, Progress, TextRequest } from '../inference/tasks.ts';
import type { RequestContext } from './caller.ts';
import { type ChatRequest, chatSchema, generationOf } from './chat-request.ts';
import { StopSequences } from './stop-sequences.ts';
import { errorBody, FieldError, PREFIX, parseJson, readJsonBody } from './wire.ts';

export interface ModelEntry {
  readonly id: string;
  readonly name: string;
  readonly createdS: number;
  readonly owner?: string;
}

/** Queues a generation. @throws HelioError at once if the queue is full */
export type Generate = (
  generation: TextRequest,
  report: (progress: Progress) => void,
  signal: AbortSignal,
) => Promise<Generated>;

/** The models that the sender of a request may use. `find` and `open` throw {@link noSuchModel} for any other. */
export interface ModelCatalog {
  list(c: RequestContext): Promise<readonly ModelEntry[]>;
  find(c: RequestContext, model: string): Promise<ModelEntry>;
  /** @returns undefined if another host has answered the request, whose body is `body` */
  open(
    c: RequestContext,
    model: string,
    body: Buffer,
  ): Promise<{ readonly id: string; readonly generate: Generate } | undefined>;
}

/** A comment is sent this often, so that proxies keep a waiting stream open. */
const HEARTBEAT_MS = 10_000;

type Delta = { readonly content: string } | { readonly reasoning_content: string };

interface Ending {
  readonly finish_reason: 'stop' | 'length' | 'tool_calls';
  readonly tool_calls: readonly ReturnType<typeof callObject>[];
  readonly usage: Readonly<Record<'prompt_tokens' | 'completion_tokens' | 'total_tokens', number>>;
  /** Our addition to OpenAI's format. Undefined if there are none. */
}
/** Queues the generation. @throws HelioError at once if the queue is full */
type Complete = (onDelta: (delta: Delta) => void, signal: AbortSignal) => Promise<Ending>;

/** Mistral's templates accept only IDs of nine letters and digits. */
const callObject = (call: CalledTool) => ({
  id: randomUUID().slice(-9),
  type: 'function',
  function: { name: call.name, arguments: exactJson(call.arguments) },
});

const modelObject = ({ id, name, createdS, owner = 'heliotrope' }: ModelEntry) => ({
  id,
  name,
  object: 'model',
  created: Math.floor(createdS),
  owned_by: owner,
});

export const noSuchModel = (model: string, remedy: string): FieldError =>
  new FieldError('model', `There is no model ${model}.`, remedy, 404);

export function addChatRoutes(app: Api, models: ModelCatalog, onFault: ApiOptions['onFault']): void {
  app.get(`${PREFIX}/models`, async (c) => c.json({ object: 'list', data: (await models.list(c)).map(modelObject) }));
  app.get(`${PREFIX}/models/:id`, async (c) => c.json(modelObject(await models.find(c, c.req.param('id')))));
  app.post(`${PREFIX}/chat/completions`, async (c) => {
    const body = await readJsonBody(c);
    const request = parseJson(chatSchema, body);
    const model = await models.open(c, request.model, body);
    if (model === undefined) return RESPONSE_ALREADY_SENT;
    const generation = generationOf(request);
    const complete: Complete = (onDelta, signal) =>
      completeWith(generation, request, onDelta, (report, stopped) =>
        model.generate(generation, report, AbortSignal.any([signal, stopped])),
      );
    const head = { id: `chatcmpl-${randomUUID()}`, created: Math.floor(Date.now() / 1000), model: model.id };
    if (request.stream) {
      const stream = streamed(complete, head, request.stream_options?.include_usage === true, onFault);
      return c.body(stream, 200, { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' });
    }
    let [content, reasoning] = ['', ''];
    const { finish_reason, tool_calls, usage } = await complete((delta) => {
      if ('content' in delta) content += delta.content;
      else reasoning += delta.reasoning_content;
    }, c.req.raw.signal);
    const message = {
      role: 'assistant',
      content,
      refusal: null,
      ...(reasoning !== '' && { reasoning_content: reasoning }),
      ...(tool_calls.length > 0 && { content: content || null, tool_calls }),
    };
    const choice = { index: 0, message, logprobs: null, finish_reason };
    return c.json({ ...head, object: 'chat.completion', choices: [choice], usage });
  });
}

/** Applies the stop sequences to a generation's answer, and says why it ended. */
function completeWith(
  { maxTokens }: TextRequest,
  request: ChatRequest,
  onDelta: (delta: Delta) => void,
  generate: (report: (progress: Progress) => void, stopped: AbortSignal) => Promise<Generated>,
): Promise<Ending> {
  const cut = new StopSequences(request.stop);
  const stopped = new AbortController();
  const answer = (content: string): void => void (content === '' || onDelta({ content }));
  /** The line breaks after a tag belong to the notation. */
  let followsTag = false;
  const report = (progress: Progress): void => {
    if (progress.kind !== 'text' || cut.isStopped) return;
    const text: string = followsTag ? progress.text.trimStart() : progress.text;
    followsTag = progress.part === 'tag' || text === '';
    if (followsTag) return;
    if (progress.part === 'reasoning') onDelta({ reasoning_content: text });
    else answer(cut.push(text));
    if (cut.isStopped) stopped.abort();
  };
  return generate(report, stopped.signal).then((generated) => {
    const { promptTokens, completionTokens, calls = [], isContextFull = false } = generated;
    answer(cut.rest);
    const made = cut.isStopped ? [] : calls.slice(0, request.parallel_tool_calls ? undefined : 1);
    const isCutOff = (completionTokens >= maxTokens || isContextFull) && !cut.isStopped;
    const usage = { prompt_tokens: promptTokens, completion_tokens: completionTokens };
    return {
      finish_reason: isCutOff ? 'length' : made.length > 0 ? 'tool_calls' : 'stop',
      tool_calls: made.map(callObject),
      usage: { ...usage, total_tokens: promptTokens + completionTokens },
    };
  });
}

/** The response needs no backpressure: it has at most one short event per token. */
function streamed(
  complete: Complete,
  head: object,
  hasUsage: boolean,
  onFault: ApiOptions['onFault'],
): ReadableStream<Uint8Array> {
  const left = new AbortController();
  let controller!: ReadableStreamDefaultController<Uint8Array>;
  const stream = new ReadableStream<Uint8Array>({
    start: (own) => {
      controller = own;
    },
    cancel: () => left.abort(),
  });
  const write = (line: string): void => void (left.signal.aborted || controller.enqueue(Buffer.from(`${line}\n\n`)));
  const send = (fields: object): void =>
    write(
      `data: ${JSON.stringify({ ...head, object: 'chat.completion.chunk', ...(hasUsage && { usage: null }), ...fields })}`,
    );
  const sendDelta = (delta: object, end?: Ending): void =>
    send({
      choices: [{ index: 0, delta, logprobs: null, finish_reason: end?.finish_reason ?? null }],
    });
  const ending = complete(sendDelta, left.signal);
  sendDelta({ role: 'assistant', content: '' });
  const heartbeat = setInterval(() => write(': waiting'), HEARTBEAT_MS).unref();
  void ending
    .then(
      (end) => {
        for (const [index, call] of end.tool_calls.entries()) sendDelta({ tool_calls: [{ index, ...call }] });
        sendDelta({}, end);
        if (hasUsage) send({ choices: [], usage: end.usage });
        write('data: [DONE]');
      },
      (error: unknown) => {
        const known = error instanceof HelioError ? error : undefined;
        if (known === undefined) onFault(error, 'a chat completion');
        const status = known?.exitCode === 2 ? 400 : 500;
        write(`data: ${JSON.stringify(errorBody(status, known?.message ?? 'Internal error.', known?.code))}`);
      },
    )
    .finally(() => {
      clearInterval(heartbeat);
      if (!left.signal.aborted) controller.close();
    });
  return stream;
}
