import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { type Api, type ApiOptions, requestedRun } from './context.ts';
import { download } from './downloads.ts';
import { metricsText } from './metrics.ts';
import { OTHER_ROUTES } from './routes.ts';
import type { EventStreams } from './streams.ts';

export function addOtherRoutes(app: Api, { runs, whyNotReady }: ApiOptions, streams: EventStreams): void {
  app.openapi(OTHER_ROUTES.file, async (c) => {
    const { folder } = await requestedRun(c, runs);
    const file = await readFile(path.join(folder, 'run.yaml'), 'utf8');
    return c.body(file, 200, { 'content-type': 'application/yaml; charset=utf-8' }) as never;
  });
  app.openapi(OTHER_ROUTES.health, (c) => c.text('ok\n', 200));
  app.openapi(OTHER_ROUTES.ready, (c) => {
    const why = whyNotReady?.() ?? null;
    return why === null ? c.text('ready\n', 200) : c.text(`${why}\n`, 503);
  });
  app.openapi(OTHER_ROUTES.metrics, async (c) => {
    const { text, contentType } = await metricsText(runs, c.get('visitor'));
    return c.body(text, 200, { 'content-type': contentType }) as never;
  });
  app.openapi(OTHER_ROUTES.events, async (c) => {
    const { run } = c.req.valid('query');
    // Resolve `latest` once, so that the stream stays on one run.
    const name = run === undefined ? undefined : (await requestedRun(c, runs, run)).run;
    return streams.listen(c, c.get('visitor'), name) as never;
  });
  app.openapi(OTHER_ROUTES.download, async (c) => {
    const { checkpoint, format } = c.req.valid('param');
    const { name, type, stream } = await download(await requestedRun(c, runs), checkpoint, format);
    return c.body(stream, 200, {
      'content-type': type,
      'content-disposition': `attachment; filename="${name}"`,
    }) as never;
  });
}
