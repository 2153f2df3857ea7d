/** OpenAI's models and chat completions for one model folder, without a host. Behind `heliotrope chat --serve`. */
import { createHash, timingSafeEqual } from 'node:crypto';
import { statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { OpenAPIHono } from '@hono/zod-openapi';
import { cors } from 'hono/cors';
import { getPath } from 'hono/utils/url';
import { HelioError } from '../../util/errors.ts';
import type { Api, ApiEnvironment, ApiOptions } from '../api/context.ts';
import { problem, problemOf } from '../api/problem.ts';
import { ModelRunner } from '../inference/model-runner.ts';
import { savedWeights } from '../inference/run-model.ts';
import type { Generated } from '../inference/tasks.ts';
import { addChatRoutes, type Generate, type ModelCatalog, type ModelEntry, noSuchModel } from './chat.ts';
import { openAiErrors, PREFIX } from './wire.ts';

export interface LocalModel {
  /** The `model` of a request. */
  readonly id: string;
  readonly folder: string;
}

/** Requests that run or wait. A script may send its whole batch at once. */
const MAX_REQUESTS = 512;

const digestOf = (text: string): Buffer => createHash('sha256').update(text).digest();

/**
 * Every request needs `apiKey`, except a CORS preflight, which carries none and reaches no route. A web page knows the key
 * only if its user has entered it, so all origins are allowed.
 */
export function localOpenAiApi(
  { id, folder }: LocalModel,
  apiKey: string,
  onFault: ApiOptions['onFault'],
): { readonly app: Api; close(): void } {
  const runner = new ModelRunner({ maxTasks: MAX_REQUESTS });
  const entry: ModelEntry = { id, name: id, createdS: statSync(folder).mtimeMs / 1000 };
  const find: ModelCatalog['find'] = async (_, model) => {
    if (model !== id) throw noSuchModel(model, `This server has only the model ${id}.`);
    return entry;
  };
  const threads = availableParallelism();
  const generate: Generate = (generation, report, signal) =>
    runner.run<Generated>({
      signal,
      report,
      prepare: async () => ({ kind: 'generate', weights: savedWeights(folder), generation, threads }),
    });
  // Clients of Ollama and vLLM expect the routes under /v1.
  const app: Api = new OpenAPIHono<ApiEnvironment>({
    getPath: (request) => getPath(request).replace(/^\/v1(?=\/)/, PREFIX),
  });
  app.onError((error, c) => {
    if (error instanceof HelioError) return problemOf(c, error);
    onFault(error, `${c.req.method} ${c.req.path}`);
    return problem(c, 500, "Internal error. The server's terminal has the details.");
  });
  app.use(cors({ allowMethods: ['GET', 'POST'] }), openAiErrors, async (c, next) => {
    const given = /^Bearer (.+)$/i.exec(c.req.header('authorization') ?? '')?.[1] ?? '';
    if (timingSafeEqual(digestOf(given), digestOf(apiKey))) return next();
    return problem(c, 401, 'The API key is missing or wrong.', {
      remedy: 'Use the OPENAI_API_KEY that `heliotrope chat --serve` has printed.',
    });
  });
  const open: ModelCatalog['open'] = async (c, model) => ({ id: (await find(c, model)).id, generate });
  addChatRoutes(app, { list: async () => [entry], find, open }, onFault);
  app.all('*', (c) =>
    problem(c, 404, `${c.req.method} ${c.req.path} is not supported.`, {
      remedy: `This server has models and chat/completions, under ${PREFIX}.`,
    }),
  );
  return { app, close: () => runner.close() };
}
