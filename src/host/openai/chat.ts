/** OpenAI's models and chat completions. A model's id is that of the job that trained it, whose name is an alias. */
import { randomInt, randomUUID } from 'node:crypto';
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response';
import { z } from 'zod';
import type { HostedJob } from '../../api-schemas/community.ts';
import { MAX_MESSAGES, MAX_NEW_TOKENS } from '../../api-schemas/inference.ts';
import { HelioError } from '../../util/errors.ts';
import { type Api, type ApiOptions, requestedRun, tenantOf } from '../api/context.ts';
import { generateWith } from '../api/inference-routes.ts';
import { runnerFor } from '../api/tenant-runner.ts';
import { maySee } from '../auth/visitor.ts';
import type { ModelRunner } from '../inference/model-runner.ts';
import { inputOf, requireTrained } from '../inference/run-model.ts';
import type { Progress, TextRequest, TokenCounts } from '../inference/tasks.ts';
import { allJobs, callerOf, forwardToOwner, type RequestContext } from './caller.ts';
import { StopSequences } from './stop-sequences.ts';
import { errorBody, FieldError, only, PREFIX, parseJson, readJsonBody } from './wire.ts';

/** A comment is sent this often, so that proxies keep a waiting stream open. */
const HEARTBEAT_MS = 10_000;

const textPart = z.strictObject({ type: z.literal('text'), text: z.string() });
const messageSchema = z.strictObject({
  role: z.enum(
    ['system', 'developer', 'user', 'assistant'],
    'only system, developer, user and assistant are supported',
  ),
  content: z.union([z.string(), z.array(textPart)], 'only text is supported'),
  // A client may send an earlier response's message back as it is.
  annotations: only([]),
  tool_calls: only([]),
});
const tokenLimit = z.int().min(1).max(MAX_NEW_TOKENS).optional();
const stop = z.string().min(1).max(200);

const chatSchema = z.strictObject({
  model: z.string().min(1).max(200),
  messages: z
    .array(messageSchema)
    .min(1)
    .max(MAX_MESSAGES)
    .refine((messages) => messages.at(-1)?.role === 'user', "the last message must be the user's"),
  max_completion_tokens: tokenLimit,
  max_tokens: tokenLimit,
  temperature: z.number().min(0).max(2).default(1),
  top_p: z.number().gt(0).max(1).default(1),
  seed: z.uint32().optional(),
  stop: z.union([stop.transform((one) => [one]), z.array(stop).max(4)], 'must be up to four short texts').default([]),
  stream: z.boolean().default(false),
  stream_options: z
    .strictObject({ include_usage: z.boolean().optional(), include_obfuscation: only(false) })
    .optional(),
  user: z.string().optional(),
  n: only(1),
  frequency_penalty: only(0),
  presence_penalty: only(0),
  logprobs: only(false),
  store: only(false),
  response_format: only({ type: 'text' }),
});
type ChatRequest = z.output<typeof chatSchema>;

interface Ending {
  readonly finish_reason: 'stop' | 'length';
  readonly usage: Readonly<Record<'prompt_tokens' | 'completion_tokens' | 'total_tokens', number>>;
}
/** Queues the generation. @throws HelioError at once if the queue is full */
type Complete = (onText: (text: string) => void, signal: AbortSignal) => Promise<Ending>;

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
    const complete: Complete = (onText, signal) =>
      completeWith(generation, request.stop, onText, (report, stopped) =>
        generateWith(ownRunner, source, generation, report, AbortSignal.any([signal, stopped])),
      );
    const head = { id: `chatcmpl-${randomUUID()}`, created: Math.floor(Date.now() / 1000), model };
    if (request.stream) {
      const stream = streamed(complete, head, request.stream_options?.include_usage === true, options);
      return c.body(stream, 200, { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' });
    }
    let content = '';
    const { finish_reason, usage } = await complete((text) => {
      content += text;
    }, c.req.raw.signal);
    const choice = { index: 0, message: { role: 'assistant', content, refusal: null }, logprobs: null, finish_reason };
    return c.json({ ...head, object: 'chat.completion', choices: [choice], usage });
  });
}

function generationOf(request: ChatRequest): TextRequest {
  return {
    model: 'trained',
    messages: request.messages.map(({ role, content }) => ({
      role: role === 'developer' ? 'system' : role,
      content: typeof content === 'string' ? content : content.map(({ text }) => text).join(''),
    })),
    maxTokens: Math.min(request.max_completion_tokens ?? MAX_NEW_TOKENS, request.max_tokens ?? MAX_NEW_TOKENS),
    temperature: request.temperature,
    topP: request.top_p,
    seed: request.seed ?? randomInt(2 ** 32),
    needsWholeInput: true,
  };
}

/** Applies the stop sequences to a generation, and says why it ended. */
function completeWith(
  { maxTokens }: TextRequest,
  stops: readonly string[],
  onText: (text: string) => void,
  generate: (report: (progress: Progress) => void, stopped: AbortSignal) => Promise<TokenCounts>,
): Promise<Ending> {
  const cut = new StopSequences(stops);
  const stopped = new AbortController();
  const report = (progress: Progress): void => {
    if (progress.kind !== 'text') return;
    onText(cut.push(progress.text));
    if (cut.isStopped) stopped.abort();
  };
  return generate(report, stopped.signal).then(({ promptTokens, completionTokens }) => {
    onText(cut.rest);
    const usage = { prompt_tokens: promptTokens, completion_tokens: completionTokens };
    return {
      finish_reason: completionTokens >= maxTokens && !cut.isStopped ? 'length' : 'stop',
      usage: { ...usage, total_tokens: promptTokens + completionTokens },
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
  const send = (choices: readonly object[], usage: object | null = null): void =>
    write(`data: ${JSON.stringify({ ...head, object: 'chat.completion.chunk', choices, ...(hasUsage && { usage }) })}`);
  const sendDelta = (delta: object, reason: string | null = null): void =>
    send([{ index: 0, delta, logprobs: null, finish_reason: reason }]);
  const ending = complete((content) => void (content === '' || sendDelta({ content })), left.signal);
  sendDelta({ role: 'assistant', content: '' });
  const heartbeat = setInterval(() => write(': waiting'), HEARTBEAT_MS).unref();
  void ending
    .then(
      ({ finish_reason, usage }) => {
        sendDelta({}, finish_reason);
        if (hasUsage) send([], usage);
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
