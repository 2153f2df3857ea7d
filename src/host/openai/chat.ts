/** OpenAI's models and chat completions. A model's id is that of the job that trained it, whose name is an alias. */
import { randomUUID } from 'node:crypto';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import type { HostedJob } from '../../api-schemas/community.ts';
import type { CalledTool } from '../../data/answers/tool-calls.ts';
import { HelioError } from '../../util/errors.ts';
import { type Api, type ApiOptions, requestedRun, tenantOf } from '../api/context.ts';
import { generateWith } from '../api/inference-routes.ts';
import { runnerFor } from '../api/tenant-runner.ts';
import { maySee } from '../auth/visitor.ts';
import type { ModelRunner } from '../inference/model-runner.ts';
import { inputOf, requireTrained } from '../inference/run-model.ts';
import type { Generated, Progress, TextRequest } from '../inference/tasks.ts';
import { allJobs, callerOf, forwardToOwner, type RequestContext } from './caller.ts';
import { type ChatRequest, chatSchema, generationOf } from './chat-request.ts';
import { StopSequences } from './stop-sequences.ts';
import { errorBody, FieldError, PREFIX, parseJson, readJsonBody } from './wire.ts';

/** A comment is sent this often, so that proxies keep a waiting stream open. */
const HEARTBEAT_MS = 10_000;

type Delta = { readonly content: string } | { readonly reasoning_content: string };

interface Ending {
  readonly finish_reason: 'stop' | 'length' | 'tool_calls';
  readonly tool_calls: readonly ReturnType<typeof callObject>[];
  readonly usage: Readonly<Record<'prompt_tokens' | 'completion_tokens' | 'total_tokens', number>>;
  /** Our addition to OpenAI's format. Undefined if there are none. */
  readonly warnings: readonly string[] | undefined;
}
/** Queues the generation. @throws HelioError at once if the queue is full */
type Complete = (onDelta: (delta: Delta) => void, signal: AbortSignal) => Promise<Ending>;

/** Mistral's templates accept only IDs of nine letters and digits. */
const callObject = (call: CalledTool) => ({
  id: randomUUID().slice(-9),
  type: 'function',
  function: { name: call.name, arguments: JSON.stringify(call.arguments) },
});

const modelObject = ({ id, name, endedAtS, createdAtS, tenant }: HostedJob) => ({
  id,
  name,
  object: 'model',
  created: Math.floor(endedAtS ?? createdAtS),
  owned_by: tenant,
});

const isMissing = (error: unknown): boolean => error instanceof HelioError && error.code === 'HELIO-1005';

const noSuchModel = (model: string): FieldError =>
  new FieldError('model', `There is no model ${model}.`, "Use a finished job's name or `fine_tuned_model`.", 404);

export function addChatRoutes(app: Api, options: ApiOptions, runner: ModelRunner): void {
  const idOf = async (c: RequestContext, model: string): Promise<string> => {
    const tenant = tenantOf(c);
    if (maySee(c.get('visitor'), model)) return model;
    const ids = await options.community!.names.modelsNamed(tenant, model);
    if (ids.length === 0) throw noSuchModel(model);
    if (ids.length === 1) return ids[0]!;
    throw new FieldError(
      'model',
      `${ids.length} of your models are named ${model}.`,
      `Give the id instead. The newest is ${ids[0]}.`,
    );
  };
  const jobOf = async (c: RequestContext, model: string): Promise<HostedJob> => {
    const { tenant, jobs } = callerOf(c, options);
    const job = await jobs.get(tenant, await idOf(c, model)).catch((error: unknown) => {
      if (!isMissing(error)) throw error;
    });
    if (job?.hasModel === true) return job;
    throw noSuchModel(model);
  };
  app.get(`${PREFIX}/models`, async (c) => {
    const jobs = await allJobs(callerOf(c, options));
    return c.json({ object: 'list', data: jobs.filter(({ hasModel }) => hasModel).map(modelObject) });
  });
  app.get(`${PREFIX}/models/:id`, async (c) => c.json(modelObject(await jobOf(c, c.req.param('id')))));
  app.delete(`${PREFIX}/models/:id`, async (c) => {
    const { tenant, jobs } = callerOf(c, options);
    const { id } = await jobOf(c, c.req.param('id'));
    await jobs.remove(tenant, id);
    return c.json({ id, object: 'model', deleted: true });
  });
  app.post(`${PREFIX}/chat/completions`, async (c) => {
    const body = await readJsonBody(c);
    const request = parseJson(chatSchema, body);
    // The run's host answers, which need not be the one with the job queue.
    const model = await idOf(c, request.model);
    if (await forwardToOwner(c, options, model, body)) return RESPONSE_ALREADY_SENT;
    const source = await requestedRun(c, options.runs, model).catch((error: unknown) => {
      throw isMissing(error) ? noSuchModel(model) : error;
    });
    if (inputOf(source)?.kind !== 'chat' && inputOf(source)?.kind !== 'text')
      throw new FieldError('model', `${model} is not a language model that this server can run.`, 'Download it.');
    await requireTrained(source);
    const ownRunner = await runnerFor(c, options, runner);
    const generation = generationOf(request);
    const complete: Complete = (onDelta, signal) =>
      completeWith(generation, request, onDelta, (report, stopped) =>
        generateWith(ownRunner, source, generation, report, AbortSignal.any([signal, stopped])),
      );
    const head = { id: `chatcmpl-${randomUUID()}`, created: Math.floor(Date.now() / 1000), model };
    if (request.stream) {
      const stream = streamed(complete, head, request.stream_options?.include_usage === true, options);
      return c.body(stream, 200, { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' });
    }
    let [content, reasoning] = ['', ''];
    const { finish_reason, tool_calls, usage, warnings } = await complete((delta) => {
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
    return c.json({ ...head, object: 'chat.completion', choices: [choice], usage, warnings });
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
  return generate(report, stopped.signal).then(({ promptTokens, completionTokens, calls = [], warnings = [] }) => {
    answer(cut.rest);
    const made = cut.isStopped ? [] : calls.slice(0, request.parallel_tool_calls ? undefined : 1);
    const isCutOff = completionTokens >= maxTokens && !cut.isStopped;
    const usage = { prompt_tokens: promptTokens, completion_tokens: completionTokens };
    return {
      finish_reason: isCutOff ? 'length' : made.length > 0 ? 'tool_calls' : 'stop',
      tool_calls: made.map(callObject),
      usage: { ...usage, total_tokens: promptTokens + completionTokens },
      warnings: warnings.length > 0 ? warnings : undefined,
    };
  });
}

/** The response needs no backpressure: it has at most one short event per token. */
function streamed(
  complete: Complete,
  head: object,
  hasUsage: boolean,
  { onFault }: ApiOptions,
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
      warnings: end?.warnings,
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
