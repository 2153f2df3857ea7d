/** The HTTP API of the provider's page. It shares the host's guard, sign-in and static pages. */
import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import type { HttpBindings } from '@hono/node-server';
import { getConnInfo } from '@hono/node-server/conninfo';
import { OpenAPIHono } from '@hono/zod-openapi';
import type { Context } from 'hono';
import { z } from 'zod';
import type { Api, ApiEnvironment } from '../../host/api/context.ts';
import { Guard } from '../../host/api/guard.ts';
import { addPages } from '../../host/api/pages.ts';
import { problem } from '../../host/api/problem.ts';
import { signIn, signOut, visitorOf } from '../../host/api/sign-in.ts';
import type { Grants } from '../../host/auth/grants.ts';
import { HelioError } from '../../util/errors.ts';
import { thisSystem } from '../meters/machine/system.ts';
import { MODES } from '../policy/index.ts';
import { deviceTemperatureC } from '../provider/inputs/device-temperature.ts';
import { writeOverride } from '../provider/inputs/manual-override.ts';
import { markWatched } from '../provider/overview/live.ts';
import { DiskQuota } from '../provider/run-state/disk-quota.ts';
import { detectHardware } from '../provider/setup/hardware.ts';
import { suggestTowns, townsAround } from '../provider/setup/towns.ts';
import { changeMode, readSiteFile } from '../provider/site-file.ts';
import type { Site } from '../site/site-schema.ts';
import type { ProviderHome } from './home.ts';
import { pastedRequestSchema } from './joined-work.ts';
import { meterKinds, meterTestSchema, testMeter } from './meter-form.ts';
import { DEFAULT_PRICE_PER_HOUR } from './overview.ts';
import { noteQuit } from './owner-choices.ts';
import { payoutSchema, requestPayout } from './payout.ts';
import { saveSite } from './save-site.ts';
import { DEFAULT_MACHINE, formOf, revisionOf, type SetupResponse, siteFormSchema } from './site-form.ts';
import { type BootOptions, setStartAtBoot, startAtBootOf } from './start-at-boot.ts';
import type { HomeResponse, MachineFacts } from './types.ts';

export interface HomeApiOptions {
  readonly home: ProviderHome;
  readonly grants: Grants;
  /** Accepted host names, besides IP addresses and localhost. */
  readonly hosts: readonly string[];
  /** Makes a sign-in link for another device. Undefined if the page is on loopback only. */
  readonly networkLink: (() => string | null) | undefined;
  /** Opens or closes the page to the local network, after which `hosts` and `networkLink` are read again. */
  readonly setOnNetwork?: (isOn: boolean) => Promise<void>;
  /** Ends the program. It is called once the response has been sent. */
  readonly quit?: () => void;
  /** Default: a service for this home, with the page's default options. */
  readonly boot?: BootOptions;
  readonly pages: string;
  readonly onFault: (error: unknown) => void;
}

const MAX_PAUSE_S = 31 * 86_400;
const MAX_METER_TESTS = 2;
const NEW_LINK =
  'For a new link, start Heliotrope again on that machine. In a downloaded copy, double-click “Open Heliotrope”.';

const degrees = (max: number) => z.coerce.number().min(-max).max(max);

/** @throws HelioError HELIO-1006 naming the invalid field */
function parsed<T extends z.ZodType>(schema: T, value: unknown): z.output<T> {
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const { path: field, message } = result.error.issues[0]!;
  throw new HelioError('HELIO-1006', `${field.join('.') || 'The request'}: ${message}.`, 'Correct it, and try again.');
}

export const isLoopback = (address = ''): boolean => /^(127\.|::1$|::ffff:127\.)/.test(address);

/** Other devices connect without encryption, so their sign-in may have been overheard. */
const isThisMachine = (c: Context): boolean => isLoopback(getConnInfo(c).remote.address);

const bodyOf = async <T extends z.ZodType>(c: Context, schema: T): Promise<z.output<T>> =>
  parsed(schema, await c.req.json().catch(() => undefined));

export function homeApi(options: HomeApiOptions): Api {
  const app: Api = new OpenAPIHono<ApiEnvironment>();
  app.onError((error, c) => {
    if (error instanceof HelioError)
      return problem(c, /^HELIO-3/.test(error.code) ? 500 : 400, error.what, {
        code: error.code,
        remedy: error.remedy,
      });
    options.onFault(error);
    return problem(c, 500, "Internal error. Heliotrope's log has the details.");
  });
  const accepted = {
    get hosts() {
      return options.hosts;
    },
    origins: [],
  };
  const guard = new Guard(accepted, () => performance.now());
  const access = { grants: options.grants, folder: options.home.folder, secure: false, isPublic: false };
  app.use('*', guard.check);
  app.post('/v1/session', async (c) => {
    const { code } = await bodyOf(c, z.strictObject({ code: z.string().max(200) }));
    if (signIn(c, code, access) !== undefined) return c.body(null, 204);
    return guard.wrong(c) ?? problem(c, 401, 'This link has expired or was already used.', { remedy: NEW_LINK });
  });
  app.use('/v1/*', async (c, next) => {
    const visitor = visitorOf(c, access, guard);
    if (visitor instanceof Response) return visitor;
    return visitor === undefined ? problem(c, 401, 'You are not signed in.', { remedy: NEW_LINK }) : next();
  });
  app.post('/v1/sign-out', (c) => {
    signOut(c, access);
    return c.body(null, 204);
  });
  addLiveRoutes(app, options);
  addSetupRoutes(app, options.home);
  app.all('/v1/*', (c) => problem(c, 404, 'No such route.'));
  addPages(app, options.pages, 'home.html');
  return app;
}

function addLiveRoutes(app: Api, options: HomeApiOptions): void {
  const { home, boot, setOnNetwork, quit } = options;
  const state = (c: Context): Response => {
    markWatched(home.folder);
    const overview = home.overview();
    const body: HomeResponse = {
      overview,
      siteProblem: home.siteProblem,
      isOnNetwork: options.networkLink !== undefined,
      isThisMachine: isThisMachine(c),
      startAtBoot: startAtBootOf(home.folder),
    };
    return c.json(body);
  };
  app.get('/v1/home', state);
  app.post('/v1/home/mode', async (c) => {
    const { mode } = await bodyOf(c, z.strictObject({ mode: z.enum(MODES) }));
    // Reports a missing file as the reader does.
    readSiteFile(home.siteFile);
    changeMode(home.siteFile, mode);
    return state(c);
  });
  app.post('/v1/home/pause', async (c) => {
    const { forS } = await bodyOf(c, z.strictObject({ forS: z.int().min(1).max(MAX_PAUSE_S).nullable() }));
    writeOverride(home.folder, { kind: 'pause', untilMs: forS === null ? null : Date.now() + 1000 * forS });
    return state(c);
  });
  app.post('/v1/home/resume', (c) => {
    writeOverride(home.folder, null);
    return state(c);
  });
  app.post('/v1/home/join', async (c) => {
    await home.acceptInvitation(await bodyOf(c, pastedRequestSchema));
    return state(c);
  });
  app.post('/v1/home/leave', (c) => {
    home.leave();
    return state(c);
  });
  app.post('/v1/home/payout', async (c) => {
    if (!isThisMachine(c)) return problem(c, 403, 'A payout can be requested only on the machine that trains.');
    await requestPayout(await bodyOf(c, payoutSchema), home.folder, readSiteFile(home.siteFile).location.timeZone);
    return state(c);
  });
  app.post('/v1/home/start-at-boot', async (c) => {
    const { isOn } = await bodyOf(c, z.strictObject({ isOn: z.boolean() }));
    const service = boot ?? {
      folder: home.folder,
      siteFile: home.siteFile,
      pageArguments: [],
      environment: process.env,
    };
    return c.json({ warnings: setStartAtBoot(isOn, readSiteFile(home.siteFile), service) });
  });
  app.post('/v1/home/phone-link', (c) => {
    const link = options.networkLink?.();
    if (link === undefined)
      return problem(c, 409, 'The page accepts only this machine.', { remedy: 'Allow phones on the Phone page.' });
    if (link === null)
      return problem(c, 409, 'This machine is in no network.', { remedy: 'Connect it, and choose New code.' });
    return c.json({ link });
  });
  if (setOnNetwork !== undefined)
    app.post('/v1/home/network', async (c) => {
      if (!isThisMachine(c))
        return problem(c, 403, 'Access for phones can be changed only on the machine that trains.');
      await setOnNetwork((await bodyOf(c, z.strictObject({ isOn: z.boolean() }))).isOn);
      return state(c);
    });
  if (quit !== undefined)
    app.post('/v1/home/quit', (c) => {
      if (!isThisMachine(c)) return problem(c, 403, 'Heliotrope can be quit only on the machine that trains.');
      noteQuit(home.folder);
      (c.env as HttpBindings).outgoing.once('close', quit);
      return c.body(null, 204);
    });
}

function addSetupRoutes(app: Api, { siteFile, folder }: ProviderHome): void {
  const site = (): Site | undefined => (existsSync(siteFile) ? readSiteFile(siteFile) : undefined);
  app.get('/v1/home/setup', (c) => {
    const now = site();
    const stored =
      now === undefined ? { form: null, revision: null } : { form: formOf(now), revision: revisionOf(now) };
    return c.json({
      ...stored,
      siteFile,
      defaultPricePerHour: DEFAULT_PRICE_PER_HOUR,
      defaultMachine: DEFAULT_MACHINE,
    } satisfies SetupResponse);
  });
  app.get('/v1/home/machine', async (c) =>
    c.json({
      ...(await detectHardware()),
      threads: availableParallelism(),
      diskUsedBytes: new DiskQuota(path.dirname(folder), site()?.name ?? 'home').usedBytes,
      temperatureC: (await deviceTemperatureC(thisSystem)) ?? null,
    } satisfies MachineFacts),
  );
  app.post('/v1/home/setup', async (c) => {
    const schema = z.strictObject({ form: siteFormSchema, revision: z.string().max(64).nullable() });
    const { form, revision } = await bodyOf(c, schema);
    await saveSite(siteFile, form, revision);
    return c.body(null, 204);
  });
  app.get('/v1/home/towns', (c) => c.json(suggestTowns(parsed(z.string().max(100), c.req.query('name')), 6)));
  app.get('/v1/home/towns/around', (c) => {
    const schema = z.object({ latitudeDeg: degrees(90), longitudeDeg: degrees(180), radiusDeg: degrees(360) });
    const { radiusDeg, ...position } = parsed(schema, c.req.query());
    return c.json(townsAround(position, radiusDeg, 60));
  });
  app.get('/v1/home/meters', (c) => c.json(meterKinds()));
  let tests = 0;
  app.post('/v1/home/meters/test', async (c) => {
    const test = await bodyOf(c, meterTestSchema);
    const stored = test.meter.index === null ? undefined : site()?.meters[test.meter.index];
    if (tests >= MAX_METER_TESTS) return problem(c, 429, 'Other meter tests are still running. Try again in a moment.');
    tests++;
    return c.json(await testMeter(test, stored, folder).finally(() => tests--));
  });
}
