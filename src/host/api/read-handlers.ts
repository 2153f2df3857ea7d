import { readRental } from '../../run/folder/rental-file.ts';
import { curveOf, energyCurveOf } from '../../run/views/curve.ts';
import { eventsOf } from '../../run/views/events.ts';
import { islandsOf, placesOf, replayOf, sitesOf } from '../../run/views/islands.ts';
import { remembered } from '../../run/views/memoize.ts';
import { offerOf } from '../../run/views/offer.ts';
import { runOf } from '../../run/views/overview.ts';
import { timelineOf } from '../../run/views/timeline.ts';
import { maySee, maySeeQuality, maySteer } from '../auth/visitor.ts';
import { type Api, type ApiOptions, askedRun } from './context.ts';
import { problem } from './problem.ts';
import { ANSWERS, OTHERS } from './routes.ts';

/** Every open dashboard polls the curves, so each is computed at most once a second. */
const CURVE_CACHE_MS = 1_000;

export function addAnswers(app: Api, { runs, version, market }: Pick<ApiOptions, 'runs' | 'version' | 'market'>): void {
  app.openapi(ANSWERS.session, (c) => c.json({ ...c.get('visitor'), version, hasMarket: market !== undefined }, 200));
  app.openapi(ANSWERS.runs, async (c) => {
    const visitor = c.get('visitor');
    return c.json(
      (await runs.list()).filter(({ run }) => maySee(visitor, run)),
      200,
    );
  });
  app.openapi(ANSWERS.run, async (c) => {
    const isOperator = c.get('visitor').role === 'operator';
    return c.json(await runOf(await askedRun(c, runs), () => isOperator), 200);
  });
  app.openapi(ANSWERS.islands, async (c) => {
    const { total, islands } = islandsOf(await askedRun(c, runs), c.req.valid('query'));
    return c.json({ total, islands: [...islands] }, 200);
  });
  app.openapi(ANSWERS.sites, async (c) => {
    const visitor = c.get('visitor');
    return c.json([...sitesOf(await askedRun(c, runs), (island) => maySeeQuality(visitor, island))], 200);
  });
  app.openapi(ANSWERS.places, async (c) => c.json(placesOf(await askedRun(c, runs)), 200));
  app.openapi(ANSWERS.replay, async (c) => {
    const source = await askedRun(c, runs);
    return c.json(await remembered(source, 'replay', CURVE_CACHE_MS, () => replayOf(source)), 200);
  });
  app.openapi(ANSWERS.island, async (c) => {
    const source = await askedRun(c, runs);
    const name = c.req.valid('param').island;
    const island = source.islands().find((each) => each.island === name);
    if (island === undefined) return problem(c, 404, `${source.run} has no island ${name}.`) as never;
    const home = (await source.home(name)) ?? { day: [], forecast: null, may: [], mode: null };
    return c.json({ ...island, ...home, may: maySteer(c.get('visitor'), name) ? home.may : [] }, 200);
  });
  app.openapi(ANSWERS.curve, async (c) => {
    const source = await askedRun(c, runs);
    const { points } = c.req.valid('query');
    return c.json(await remembered(source, `curve ${points}`, CURVE_CACHE_MS, () => curveOf(source, points)), 200);
  });
  app.openapi(ANSWERS.energy, async (c) => {
    const source = await askedRun(c, runs);
    const { points } = c.req.valid('query');
    return c.json(
      await remembered(source, `energy ${points}`, CURVE_CACHE_MS, () => energyCurveOf(source, points)),
      200,
    );
  });
  app.openapi(ANSWERS.timeline, async (c) =>
    c.json(await timelineOf(await askedRun(c, runs), c.req.valid('query')), 200),
  );
  app.openapi(ANSWERS.events, async (c) => {
    const { events, ...covered } = await eventsOf(await askedRun(c, runs), c.req.valid('query'));
    return c.json({ ...covered, events: [...events] }, 200);
  });
  app.openapi(ANSWERS.rental, async (c) => {
    const { folder } = await askedRun(c, runs);
    return c.json(c.get('visitor').role === 'operator' ? readRental(folder) : null, 200);
  });
  app.openapi(OTHERS.offer, async (c) => {
    // This route needs no sign-in: the invitation is verified instead.
    const { run } = c.req.valid('param');
    const source = await runs.find(run);
    if (source === undefined)
      return problem(c, 404, `The run ${run} is no longer on this host.`, {
        remedy: "Ask the host's operator for an invitation to another run.",
      }) as never;
    return c.json(await offerOf(source, c.req.valid('header')['x-invitation'], Date.now() / 1000), 200);
  });
  app.openapi(ANSWERS.checkpoints, async (c) => c.json([...(await (await askedRun(c, runs)).checkpoints())], 200));
}
