import { mkdtemp, rm } from 'node:fs/promises';
import { availableParallelism, tmpdir } from 'node:os';
import path from 'node:path';
import { createRoute, z } from '@hono/zod-openapi';
import type { Context } from 'hono';
import {
  exampleSchema,
  type Generation,
  type GenerationEvent,
  generationEventSchema,
  generationSchema,
  inferenceSchema,
  type Prediction,
  predictionSchema,
  type TablePrediction,
  tablePredictionSchema,
} from '../../api/schemas/inference.ts';
import type { RunSource, Runs } from '../../coordinator/run/views/run-source.ts';
import { json } from '../../exchange/net/openapi.ts';
import { HelioError } from '../../util/errors.ts';
import { type ModelRunner, type TaskRunner, TooManyRequests } from '../inference/model-runner.ts';
import { baseWeights, inferenceOf, inputOf, requireTrained, trainedWeights } from '../inference/run-model.ts';
import type { Generated, Progress, TextRequest, Upload } from '../inference/tasks.ts';
import { Reader } from '../new-run/reader.ts';
import { type Api, type ApiOptions, explainRemoval, requestedRun } from './context.ts';
import { incomingOf } from './guard.ts';
import { body, ERROR_RESPONSES, get, runName } from './routes.ts';
import { maxTasksOf, runnerFor } from './tenant-runner.ts';

/** Routes that run a model. Everyone who may download a run's model may use them. */

const params = z.object({ run: runName });
const NDJSON = 'application/x-ndjson';

export const INFERENCE_ROUTES = {
  inference: createRoute({
    ...get('/v1/runs/{run}/inference', "The model's input, newest weights and export formats.", inferenceSchema),
    request: { params },
  }),
  generate: createRoute({
    method: 'post',
    path: '/v1/runs/{run}/generate',
    summary: 'Streams text from the trained or the base model.',
    request: { params, ...body(generationSchema) },
    responses: {
      200: { description: 'The schema of each line.', content: { [NDJSON]: { schema: generationEventSchema } } },
      ...ERROR_RESPONSES,
    },
  }),
  predict: createRoute({
    method: 'post',
    path: '/v1/runs/{run}/predict',
    summary: 'Predicts one table row or image.',
    request: { params, ...body(exampleSchema) },
    responses: { 200: json(predictionSchema, 'The prediction.'), ...ERROR_RESPONSES },
  }),
  predictTable: createRoute({
    method: 'post',
    path: '/v1/runs/{run}/predict-table',
    summary: 'Predicts every row of a table file of up to 16 MiB.',
    request: {
      params,
      query: z.object({ name: z.string().min(1).max(255).default('The table') }),
      body: { content: { 'application/octet-stream': { schema: { type: 'string', format: 'binary' } } } },
    },
    responses: { 200: json(tablePredictionSchema, 'A preview, and the predictions as CSV.'), ...ERROR_RESPONSES },
  }),
} as const;

/** Decoding is bound by memory bandwidth, so more threads gain little. */
const MAX_THREADS = 4;
/** Per tenant. Each uploaded table is held in memory until it has been predicted. */
const MAX_UPLOADS = 4;
/** Enough for the largest table at 0.25 Mbit/s. */
const UPLOAD_TIMEOUT_MS = 600_000;
/** An empty line is sent this often, so that proxies keep a waiting response open. */
const HEARTBEAT_MS = 10_000;

export function addInferenceRoutes(app: Api, options: ApiOptions, shared: ModelRunner): void {
  const { runs, onFault, expectBody } = options;
  app.openapi(INFERENCE_ROUTES.inference, async (c) => c.json(await inferenceOf(await requestedRun(c, runs)), 200));
  app.openapi(INFERENCE_ROUTES.generate, async (c) => {
    const source = await requestedRun(c, runs);
    const generation = c.req.valid('json');
    requireInput(source, ['text', 'chat'], 'generate text');
    if (generation.model === 'trained' || source.live === undefined) await requireTrained(source);
    const runner = await runnerFor(c, options, shared);
    const stream = generated(runner, runs, source, generation, (error) => onFault(error, 'text generation'));
    return c.body(stream, 200, { 'content-type': NDJSON, 'x-accel-buffering': 'no' }) as never;
  });
  app.openapi(INFERENCE_ROUTES.predict, async (c) => {
    const source = await requestedRun(c, runs);
    requireInput(source, ['table', 'images'], 'predict a row or an image');
    await requireTrained(source);
    const runner = await runnerFor(c, options, shared);
    let runStep = 0;
    const prediction = await runner.run<Omit<Prediction, 'runStep'>>({
      signal: c.req.raw.signal,
      prepare: async (scratch) => {
        const trained = await trainedWeights(source, scratch);
        runStep = trained.runStep;
        return { kind: 'predict', weights: trained.weights, example: c.req.valid('json') };
      },
    });
    return c.json({ ...prediction, runStep }, 200);
  });
  const readers = new Map<string | undefined, Reader>();
  const uploadsByTenant = new Map<string | undefined, number>();
  app.openapi(INFERENCE_ROUTES.predictTable, async (c) => {
    const source = await requestedRun(c, runs);
    requireInput(source, ['table'], 'predict a table');
    await requireTrained(source);
    const { tenant } = c.get('visitor');
    const quota = tenant === undefined ? Number.POSITIVE_INFINITY : await maxTasksOf(tenant, options);
    const reader = readers.get(tenant) ?? new Reader();
    readers.set(tenant, reader);
    const uploads = uploadsByTenant.get(tenant) ?? 0;
    if (uploads >= quota) throw new TooManyRequests('requests to models', quota);
    if (uploads >= MAX_UPLOADS)
      throw new HelioError('HELIO-3006', `The model is busy with ${uploads} tables.`, 'Try again in a minute.');
    uploadsByTenant.set(tenant, uploads + 1);
    try {
      const upload = { name: c.req.valid('query').name, bytes: await readUpload(c, expectBody) };
      return c.json(await predictUpload(reader, source, upload, c.req.raw.signal), 200);
    } finally {
      uploadsByTenant.set(tenant, uploadsByTenant.get(tenant)! - 1);
    }
  });
}

/** Reading a table may take minutes, for which other users' chats must not wait in the model runner. */
async function predictUpload(
  reader: Reader,
  source: RunSource,
  upload: Upload,
  signal: AbortSignal,
): Promise<TablePrediction> {
  const scratch = await mkdtemp(path.join(tmpdir(), 'heliotrope-inference-'));
  try {
    const { weights, runStep } = await trainedWeights(source, scratch);
    return { ...(await reader.call('predictTable', [weights, upload, scratch], signal)), runStep };
  } finally {
    await rm(scratch, { recursive: true, force: true });
  }
}

/** Replaces the listener's request timeout, which is too short for a large table on a slow link. */
async function readUpload(c: Context, expectBody: ApiOptions['expectBody']): Promise<Uint8Array> {
  const incoming = incomingOf(c);
  if (incoming !== undefined) expectBody?.(incoming.socket);
  const timeout = setTimeout(() => incoming?.destroy(), UPLOAD_TIMEOUT_MS).unref();
  try {
    return new Uint8Array(await c.req.raw.arrayBuffer());
  } catch (cause) {
    throw new HelioError('HELIO-1003', 'The upload of the table was interrupted.', 'Send it again.', { cause });
  } finally {
    clearTimeout(timeout);
  }
}

function requireInput(source: RunSource, kinds: readonly string[], action: string): void {
  if (kinds.includes(inputOf(source)?.kind ?? '')) return;
  throw new HelioError(
    'HELIO-1006',
    `This host cannot ${action} with the model of ${source.run}.`,
    `/v1/runs/${source.run}/inference says what the model takes.`,
  );
}

/** Queues a generation. @throws HelioError HELIO-3006 at once if the queue is full */
export function generateWith(
  runner: TaskRunner,
  source: RunSource,
  generation: TextRequest,
  report: (progress: Progress) => void,
  signal: AbortSignal,
): Promise<Generated & { readonly runStep: number }> {
  const threads = source.live === undefined ? Math.min(MAX_THREADS, Math.ceil(availableParallelism() / 2)) : 1;
  let runStep = 0;
  const finished = runner.run<Generated>({
    signal,
    report,
    prepare: async (scratch) => {
      if (generation.model === 'base') return { kind: 'generate', weights: baseWeights(source), generation, threads };
      const trained = await trainedWeights(source, scratch);
      runStep = trained.runStep;
      return { kind: 'generate', weights: trained.weights, generation, threads };
    },
  });
  return finished.then((counts) => ({ ...counts, runStep }));
}

/** The response needs no backpressure: it has at most one short line per token. @throws HelioError if the queue is full */
function generated(
  runner: TaskRunner,
  runs: Runs,
  source: RunSource,
  generation: Generation,
  onFault: (error: unknown) => void,
): ReadableStream<Uint8Array> {
  const left = new AbortController();
  let controller!: ReadableStreamDefaultController<Uint8Array>;
  const stream = new ReadableStream<Uint8Array>({
    start: (own) => {
      controller = own;
    },
    cancel: () => left.abort(),
  });
  const write = (line: string): void => void (left.signal.aborted || controller.enqueue(Buffer.from(`${line}\n`)));
  const report = (event: GenerationEvent): void => write(JSON.stringify(event));
  const finished = generateWith(runner, source, generation, report, left.signal);
  const heartbeat = setInterval(() => write(''), HEARTBEAT_MS).unref();
  void finished
    .then(
      ({ runStep }) => report({ kind: 'done', runStep }),
      async (thrown: unknown) => {
        const error = await explainRemoval(runs, source.run, thrown);
        if (!(error instanceof HelioError)) onFault(error);
        const { code, what, remedy } =
          error instanceof HelioError
            ? error
            : new HelioError('HELIO-5003', 'Internal error.', "Report this to the host's operator.");
        report({ kind: 'error', code, detail: what, remedy });
      },
    )
    .finally(() => {
      clearInterval(heartbeat);
      if (!left.signal.aborted) controller.close();
    });
  return stream;
}
