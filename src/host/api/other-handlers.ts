import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { AggregatorRegistry, Gauge, Registry } from 'prom-client';
import { attachmentNamed } from '../../api/schemas/download-name.ts';
import { RUN_STATES } from '../../api/schemas/runs.ts';
import { eventFileOf } from '../../coordinator/run/trackers/trackers.ts';
import { memoized } from '../../coordinator/run/views/memoize.ts';
import type { Runs } from '../../coordinator/run/views/run-source.ts';
import { maySee, type Visitor } from '../auth/visitor.ts';
import { ModelRunner } from '../inference/model-runner.ts';
import { type Api, type ApiOptions, requestedRun } from './context.ts';
import { download } from './downloads.ts';
import { problem } from './problem.ts';
import { afterPrefix } from './resumed-download.ts';
import { OTHER_ROUTES } from './routes.ts';
import type { EventStreams } from './streams.ts';

/** An event file is encoded from the run's whole history, so repeated requests share it. */
const EVENT_FILE_CACHE_MS = 1_000;

export function addOtherRoutes(
  app: Api,
  { runs, whyNotReady, community }: ApiOptions,
  streams: EventStreams,
  runner: ModelRunner = new ModelRunner(),
): void {
  app.openapi(OTHER_ROUTES.file, async (c) => {
    const { folder } = await requestedRun(c, runs);
    const file = await readFile(path.join(folder, 'run.yaml'), 'utf8');
    return c.body(file, 200, { 'content-type': 'application/yaml; charset=utf-8' }) as never;
  });
  app.openapi(OTHER_ROUTES.tensorboard, async (c) => {
    const source = await requestedRun(c, runs);
    const file = await memoized(source, 'tensorboard', EVENT_FILE_CACHE_MS, () => eventFileOf(source.folder));
    if (file === undefined)
      return problem(c, 404, `${source.run} has logged nothing for TensorBoard.`, {
        remedy: 'Set `reportTo: tensorboard` in the run file.',
      }) as never;
    const headers = { 'content-type': 'application/octet-stream', 'content-disposition': attachmentNamed(file.name) };
    return c.body(file.bytes, 200, headers) as never;
  });
  app.openapi(OTHER_ROUTES.health, (c) => c.text('ok\n', 200));
  app.openapi(OTHER_ROUTES.ready, async (c) => {
    const why = (await whyNotReady?.()) ?? null;
    return why === null ? c.text('ready\n', 200) : c.text(`${why}\n`, 503);
  });
  app.openapi(OTHER_ROUTES.metrics, async (c) => {
    const visitor = c.get('visitor');
    const seesServer = community !== undefined && visitor.role !== 'tenant' && visitor.run === null;
    const { text, contentType } = await metricsText(runs, visitor, seesServer ? [await community.metrics()] : []);
    return c.body(text, 200, { 'content-type': contentType }) as never;
  });
  app.openapi(OTHER_ROUTES.events, async (c) => {
    const { run, final } = c.req.valid('query');
    // Resolve `latest` once, so that the stream stays on one run.
    const name = run === undefined ? undefined : (await requestedRun(c, runs, run)).run;
    return streams.listen(c, c.get('visitor'), name, final, c.get('isRevoked')) as never;
  });
  app.openapi(OTHER_ROUTES.download, async (c) => {
    const { checkpoint, format } = c.req.valid('param');
    const source = await requestedRun(c, runs);
    const { offset, sha256 } = c.req.valid('query');
    const { signal } = c.req.raw;
    const header = (name: string) => (offset === 0 ? c.req.header(name) : undefined);
    const start = () => download(source, checkpoint, format, { runner, signal }, header);
    const { name, type, stream, range } = await start();
    const headers = { 'content-type': type, 'content-disposition': attachmentNamed(name) };
    if (c.req.method === 'HEAD') await stream.cancel();
    if (offset === 0 || c.req.method === 'HEAD') {
      const body = c.req.method === 'HEAD' ? null : stream;
      return c.newResponse(body, range?.status ?? 200, { ...headers, ...range?.headers, 'x-resumed-at': '0' }) as never;
    }
    const rest = await afterPrefix(stream, offset, sha256, signal);
    // A stream that nobody reads or cancels would keep its download slot.
    if (rest === undefined && signal.aborted) return c.body(null, 408) as never;
    return c.body(rest ?? (await start()).stream, 200, {
      ...headers,
      'x-resumed-at': String(rest === undefined ? 0 : offset),
    }) as never;
  });
}

/** Prometheus metrics: the number of runs in each state, and the coordinator metrics of live runs, labeled by `run`. */
export async function metricsText(
  runs: Runs,
  visitor: Visitor,
  more: readonly Registry[] = [],
): Promise<{ readonly text: string; readonly contentType: string }> {
  const lines = (await runs.list()).filter(({ run }) => maySee(visitor, run));
  const own = new Registry();
  const counts = new Gauge({
    name: 'heliotrope_runs',
    help: 'Number of runs on this host, by state.',
    labelNames: ['state'],
    registers: [own],
  });
  for (const state of RUN_STATES) counts.set({ state }, lines.filter((line) => line.state === state).length);
  const alive = lines.filter(({ endedAtS }) => endedAtS === null);
  const registries = (await Promise.all(alive.map(({ run }) => runs.find(run)))).flatMap((run) => run?.metrics ?? []);
  const all = await Promise.all([own, ...more, ...registries].map((registry) => registry.getMetricsAsJSON()));
  const joined = AggregatorRegistry.aggregate(all);
  return { text: await joined.metrics(), contentType: joined.contentType };
}
