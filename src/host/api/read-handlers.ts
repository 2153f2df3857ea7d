import { rlViewOf } from '../../coordinator/rl/view.ts';
import { runVerificationOf } from '../../coordinator/run/market/verification-summary.ts';
import { curveOf, energyCurveOf } from '../../coordinator/run/views/curve.ts';
import { eventsOf } from '../../coordinator/run/views/events.ts';
import { islandsOf, placesOf, replayOf, sitesOf } from '../../coordinator/run/views/islands.ts';
import { memoized } from '../../coordinator/run/views/memoize.ts';
import { offerOf } from '../../coordinator/run/views/offer.ts';
import { runOf } from '../../coordinator/run/views/overview.ts';
import { runQualityOf } from '../../coordinator/run/views/quality.ts';
import { timelineOf } from '../../coordinator/run/views/timeline.ts';
import { readRental } from '../../coordinator/run-folder/rental-file.ts';
import { mayControlIsland, maySee, maySeeQuality } from '../auth/visitor.ts';
import { type Api, type ApiOptions, requestedRun, sessionOf } from './context.ts';
import { islandProgressOf } from './island-progress.ts';
import { problem } from './problem.ts';
import { OTHER_ROUTES, READ_ROUTES } from './routes.ts';
import { renewCookie } from './sign-in.ts';

/** Every open dashboard polls the curves, so each is computed at most once a second. */
const CURVE_CACHE_MS = 1_000;

export function addReadRoutes(app: Api, options: ApiOptions): void {
  const { runs } = options;
  app.openapi(READ_ROUTES.session, (c) => {
    // Every page asks for the session when it loads.
    renewCookie(c, options);
    return c.json(sessionOf(c.get('visitor'), options), 200);
  });
  app.openapi(READ_ROUTES.runs, async (c) => {
    const visitor = c.get('visitor');
    return c.json(
      (await runs.list()).filter(({ run }) => maySee(visitor, run)),
      200,
    );
  });
  app.openapi(READ_ROUTES.run, async (c) => {
    const isOperator = c.get('visitor').role === 'operator';
    return c.json(await runOf(await requestedRun(c, runs), () => isOperator), 200);
  });
  app.openapi(READ_ROUTES.islands, async (c) => {
    const { total, islands } = islandsOf(await requestedRun(c, runs), c.req.valid('query'));
    return c.json({ total, islands: [...islands] }, 200);
  });
  app.openapi(READ_ROUTES.sites, async (c) => {
    const visitor = c.get('visitor');
    return c.json([...sitesOf(await requestedRun(c, runs), (island) => maySeeQuality(visitor, island))], 200);
  });
  app.openapi(READ_ROUTES.places, async (c) => c.json(placesOf(await requestedRun(c, runs)), 200));
  app.openapi(READ_ROUTES.replay, async (c) => {
    const source = await requestedRun(c, runs);
    return c.json(await memoized(source, 'replay', CURVE_CACHE_MS, () => replayOf(source)), 200);
  });
  app.openapi(READ_ROUTES.island, async (c) => {
    const source = await requestedRun(c, runs);
    const name = c.req.valid('param').island;
    const island = source.islands().find((each) => each.island === name);
    if (island === undefined) return problem(c, 404, `${source.run} has no island ${name}.`) as never;
    const home = (await source.home(name)) ?? { day: [], forecast: null, may: [], mode: null };
    return c.json({ ...island, ...home, may: mayControlIsland(c.get('visitor'), name) ? home.may : [] }, 200);
  });
  app.openapi(READ_ROUTES.curve, async (c) => {
    const source = await requestedRun(c, runs);
    const { points } = c.req.valid('query');
    return c.json(await memoized(source, `curve ${points}`, CURVE_CACHE_MS, () => curveOf(source, points)), 200);
  });
  app.openapi(READ_ROUTES.energy, async (c) => {
    const source = await requestedRun(c, runs);
    const { points } = c.req.valid('query');
    return c.json(await memoized(source, `energy ${points}`, CURVE_CACHE_MS, () => energyCurveOf(source, points)), 200);
  });
  app.openapi(READ_ROUTES.quality, async (c) => {
    const source = await requestedRun(c, runs);
    return c.json(await memoized(source, 'quality', CURVE_CACHE_MS, () => runQualityOf(source)), 200);
  });
  app.openapi(READ_ROUTES.rl, async (c) => {
    const source = await requestedRun(c, runs);
    return c.json(await memoized(source, 'rl', CURVE_CACHE_MS, () => rlViewOf(source)), 200);
  });
  app.openapi(READ_ROUTES.timeline, async (c) =>
    c.json(await timelineOf(await requestedRun(c, runs), c.req.valid('query')), 200),
  );
  app.openapi(READ_ROUTES.events, async (c) => {
    const { events, ...covered } = await eventsOf(await requestedRun(c, runs), c.req.valid('query'));
    return c.json({ ...covered, events: [...events] }, 200);
  });
  app.openapi(READ_ROUTES.rental, async (c) => {
    const { folder } = await requestedRun(c, runs);
    return c.json(c.get('visitor').role === 'operator' ? readRental(folder) : null, 200);
  });
  app.openapi(READ_ROUTES.verification, async (c) => c.json(runVerificationOf(await requestedRun(c, runs)), 200));
  app.openapi(OTHER_ROUTES.offer, async (c) => {
    // This route needs no sign-in: the invitation is verified instead.
    const { run } = c.req.valid('param');
    const source = await runs.find(run);
    if (source === undefined)
      return problem(c, 404, `The run ${run} is no longer on this host.`, {
        remedy: "Ask the host's operator for an invitation to another run.",
      }) as never;
    c.set('run', source.run);
    const offer = await offerOf(source, c.req.valid('header')['x-invitation'], Date.now() / 1000);
    const progress = await islandProgressOf(source, c.req.valid('query').island);
    return c.json({ ...offer, ...(progress && { progress }) }, 200);
  });
  app.openapi(READ_ROUTES.checkpoints, async (c) =>
    c.json([...(await (await requestedRun(c, runs)).checkpoints())], 200),
  );
}
