/**
 * A provider's control loop. Every second, `tick` has the governor evaluate the site's policy on the current `inputs/`.
 * The decision to train or pause is made by `decide` in `energy/policy/decide.ts`. The loop then writes the status file
 * and the energy log, and the island applies the decision before its next step.
 */

import { constants, setPriority } from 'node:os';
import path from 'node:path';
import type { Receipt } from '../../exchange/protocol/receipts.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import type { RunEnergyLog } from '../../island/core/platform.ts';
import { Governor } from '../../island/features/energy/governor.ts';
import { makeFolder } from '../../util/files.ts';
import { withoutRepeats } from '../../util/json-file.ts';
import type { Say } from '../../util/notices.ts';
import type { MachineFootprint } from '../accounting/index.ts';
import { MeterSet, openNamedMeter, type Settings } from '../meters/index.ts';
import { type LinkCaps, linkCapsAt, type SiteForecast, type SiteNow } from '../policy/index.ts';
import { loadForecast } from '../site/home.ts';
import { metersOf, type Site } from '../site/site-schema.ts';
import { modelledPvW, plantOf, pvForecast } from '../site/solar.ts';
import { Evcc } from '../sources/evcc.ts';
import { GridOperator } from '../sources/grid-operator.ts';
import type { SourceDeps } from '../sources/index.ts';
import { SiteEnergyAccounting } from './energy-log/accounting.ts';
import { readBatteryAccount, saveBatteryAccount } from './energy-log/battery-account.ts';
import { EnergyLogFile } from './energy-log/log-file.ts';
import { unreportedOf } from './energy-log/unreported.ts';
import { GpuPower } from './gpu/power-cap.ts';
import { type HomeAssistantDevice, openHomeAssistantDevice } from './home-assistant-device.ts';
import { DataMeter } from './inputs/data-usage.ts';
import { type GridNow, watchGrid } from './inputs/grid-data.ts';
import { IdleWatch, systemSources } from './inputs/idle.ts';
import { MachineWatch } from './inputs/machine-watch.ts';
import { readOverride } from './inputs/manual-override.ts';
import { MeasuredSite } from './inputs/measured-site.ts';
import { openSignalServer } from './inputs/signal-server.ts';
import { withLastingSurplus } from './lasting-surplus.ts';
import { activityOf } from './overview/activity.ts';
import { MergedWork } from './overview/daily-counts.ts';
import { type IslandActivity, isWatched, type PowerFlow, powerFlowOf } from './overview/live.ts';
import { TotalsReader, totalWhOf } from './overview/totals.ts';
import { islandWakeMs } from './sleep/wake-time.ts';
import { watchSleep } from './sleep/watch-sleep.ts';
import { readMemory, type SiteStatus, SiteStatusFile } from './status-file.ts';

/** A running site: its governor, which a timer ticks, with its meters and state files. */
export interface OpenSite {
  readonly governor: Governor;
  readonly books: RunEnergyLog;
  /** Counts the island's traffic toward the monthly data budget. */
  readonly onBytes: (bytes: number) => void;
  readonly linkCaps: () => LinkCaps;
  /** Tells the site where to read its island's state. */
  readonly onSession: (activity: () => IslandActivity) => void;
  readonly onReceipt: (receipt: Receipt) => void;
  /** Names the GPUs that the island has selected, if any. The site watches for other programs on them, and caps them. */
  readonly trainsOn: (selection: {
    readonly gpus?: { readonly vendor: string } | undefined;
    readonly nvidiaUuids?: readonly string[] | undefined;
  }) => void;
  close(): Promise<void>;
}

export interface OpenSiteOptions {
  readonly site: Site;
  /** The path that the site was read from, if any. */
  readonly siteFile?: string;
  /** Folder for the site's override, policy state, status and energy log. */
  readonly folder: string;
  readonly say: Say;
  /** Returns the new site if its file has changed since the last call. */
  readonly changed?: () => Site | undefined;
}

/** Short enough to pause promptly when the owner returns to the machine. */
const TICK_MS = 1_000;
/** A crash loses at most this much of the energy log. */
const SAVE_MS = 60_000;
const WATCHED_SAVE_MS = 5_000;
const FORECAST_MS = 15 * 60_000;
const FORECAST_HOURS = 48;

/** @throws HelioError HELIO-6103 for an invalid meter template or setting, HELIO-6203 for an invalid data source */
export async function openSite(options: OpenSiteOptions): Promise<OpenSite> {
  const { site, folder } = options;
  makeFolder(folder);
  makeFolder(path.join(folder, 'sources'));
  if (site.policy.idleOnly) lowerPriority(options.say);
  const grid = await watchGrid(site, folder, options.say);
  const sources: SourceDeps = {
    nowMs: Date.now,
    random: Math.random,
    cacheFolder: path.join(folder, 'sources'),
    env: process.env,
    say: options.say,
  };
  const operator = site.gridOperator === undefined ? undefined : new GridOperator(site.gridOperator, sources);
  const evcc = site.evcc === undefined ? undefined : new Evcc(site.evcc, sources);
  await Promise.all([operator?.poll(), evcc?.poll()]);
  const opened = await Promise.all(
    metersOf(site).map(({ template, ...settings }) => openNamedMeter(template, settings as Settings)),
  );
  const meters = new MeterSet(opened, { say: options.say });
  meters.start();
  await meters.poll();
  let { policy } = site;
  if (policy.maxTemperatureC !== undefined && !opened.some(({ quantities }) => quantities.includes('temperature')))
    options.say(
      'policy.maxTemperatureC has no effect, because no meter measures a temperature; for the GPU or CPU, set policy.maxDeviceTemperatureC',
    );
  const idle = new IdleWatch(systemSources(options.folder), options.say);
  if (policy.idleOnly) await idle.ready();
  const machine = new MachineWatch(options.say);
  const data = new DataMeter(folder, Date.now, options.say);
  let changed = (): void => {};
  const signals =
    site.signals === undefined
      ? undefined
      : await openSignalServer({
          ...site.signals,
          token: site.signals.token,
          standing: () => ({
            site: site.name,
            ...governor.decision.standing,
            powerW: governor.decision.powerW,
            ...(operator === undefined ? {} : { gridOperator: operator.standing }),
          }),
          changed: () => changed(),
        }).catch(async (error: unknown) => {
          await meters.stop();
          throw error;
        });
  const file = new EnergyLogFile(folder, embodiedOf(site), options.say);
  const totals = new TotalsReader(folder, site.location.timeZone);
  const accounting = new SiteEnergyAccounting(
    site,
    {
      measured: (quantity) => {
        const origin = meters.value(quantity)?.origin;
        return origin?.quality === 'measured' ? origin : undefined;
      },
      average: grid.average,
      marginal: grid.marginal,
      tariff: grid.tariff,
      sun: () => grid.weather().origin,
      unmeteredTraining: (atMs) => totals.unmeteredTraining(atMs),
    },
    (record) => file.keep(record),
    readBatteryAccount(folder, options.say),
  );
  const { gpuPowerLimit, gpuPowerSearch: searches, trainW: machineW } = site.machine;
  const cap =
    gpuPowerLimit || searches ? await GpuPower.open({ folder, machineW, searches, say: options.say }) : undefined;
  let isOver = false;
  const saveEnergy = writer('The energy log', options.say);
  const saveStatus = writer('The site status', options.say);
  const work = new MergedWork(folder, site.location.timeZone, options.say);
  let island: (() => IslandActivity) | undefined;
  let selectedUuids: readonly string[] | undefined;
  let hasStepped = false;
  let latest: { readonly site: SiteNow; readonly isWaiting: boolean } | undefined;
  const flow = (): PowerFlow | undefined =>
    latest &&
    powerFlowOf(
      latest.site,
      governor.decision.powerW > 0 && !latest.isWaiting,
      (quantity) => meters.value(quantity)?.origin.quality === 'measured',
    );
  let device: HomeAssistantDevice | undefined;
  const sayOnce = withoutRepeats(options.say);
  const view = new MeasuredSite(site, meters, {
    ...sunOf(site, grid),
    intensityGPerKWh: () => grid.intensityGPerKWh(Date.now()),
    pricePerKWh: () => grid.pricePerKWh(Date.now()),
    ...(evcc === undefined ? {} : { evcc: (nowMs) => ({ state: evcc.state(nowMs), heardMs: evcc.heardMs }) }),
    idleSinceMs: () => (policy.idleOnly ? idle.idleSinceMs() : undefined),
    idleProblem: () => idle.problem,
    machine: () => machine.now,
    signals: (nowMs, machine, drawsW) => [
      ...(signals?.signals(nowMs) ?? []),
      ...(operator?.signals(nowMs, machine, drawsW) ?? []),
    ],
    override: () => readOverride(folder, sayOnce),
    dataThisMonthBytes: () => data.thisMonthBytes,
  });
  const governor = new Governor({
    view,
    policy: site.policy,
    timeZone: site.location.timeZone,
    nowMs: Date.now,
    memory: withLastingSurplus(readMemory(folder, options.say), folder, Date.now()),
    cap,
    onDecision: (span) => {
      const now = island?.();
      // Waiting for the host or for other islands is not logged, whatever the policy allows. Loading the model is.
      const isIdle = now?.link === 'lost' || now?.awaitsApproval === true || now?.engine !== undefined;
      const isWaiting = now?.isTraining === false && !hasStepped && isIdle;
      if (span.toMs > span.fromMs) hasStepped = false;
      latest = { site: span.site, isWaiting };
      if (!isOver)
        saveEnergy(() => (isWaiting && span.decision.powerW > 0 ? accounting.flush() : accounting.add(span)));
    },
  });
  if (signals !== undefined) options.say(`listening for power limit signals at http://127.0.0.1:${signals.port}`);
  const statusFile = new SiteStatusFile(folder, { site: site.name, siteFile: options.siteFile ?? null });
  let part: SiteStatus['part'] = null;
  let loggedStatus = '';
  let current = site;
  const reload = (): void => {
    const now = options.changed?.();
    if (now === undefined) return;
    current = now;
    ({ policy } = now);
    governor.obey(policy);
    const fixedPart = (of: Site): string =>
      JSON.stringify({ ...of, policy: null, machine: { ...of.machine, sleep: null } });
    const isMore = fixedPart(now) !== fixedPart(site);
    options.say(
      `the site file changed: the new policy is in effect${isMore ? '; other changes take effect when the island restarts' : ''}`,
      'site-file-changed',
    );
  };
  const tick = (): void => {
    reload();
    // Poll in the background. The results apply at the next tick.
    void operator?.poll();
    void evcc?.poll();
    void machine.poll(policy, governor.rest);
    // An island whose engine fails continues on the CPU, and tries the GPU again after a pause.
    if (selectedUuids !== undefined) void cap?.trainsOn(island?.().engine?.device === 'CPU' ? [] : selectedUuids);
    governor.tick();
    const { standing } = governor.decision;
    const live = { flow: flow(), island: island?.(), mqttProblem: device?.problem, gridOperator: operator?.standing };
    const metered = { meters: meters.held().length, meterWarnings: view.meterWarnings(Date.now()) };
    saveStatus(() => statusFile.write(governor, { ...live, ...metered, machine: machine.now, part }, Date.now()));
    const status = `${standing.state} ${standing.reason}`;
    if (status === loggedStatus) return;
    loggedStatus = status;
    options.say(
      `${standing.state === 'training' ? 'training' : 'not training'}: ${standing.next?.what ?? standing.reason}`,
      'policy-decision',
    );
  };
  tick();
  changed = tick;
  const timer = setInterval(tick, TICK_MS);
  const save = (): void =>
    saveEnergy(() => {
      file.remember(accounting.open);
      saveBatteryAccount(folder, accounting.battery);
      work.save();
    });
  const saveTimer = setInterval(save, SAVE_MS);
  const watchedTimer = setInterval(() => isWatched(folder, Date.now()) && save(), WATCHED_SAVE_MS);
  device = await openHomeAssistantDevice({
    ...options,
    siteFile: options.siteFile,
    state: () => ({
      activity: activityOf({ standing: governor.decision.standing, island: island?.(), work: 'island' }),
      powerW: flow()?.training.powerW ?? 0,
      todayWh: totalWhOf(totals.read(Date.now(), accounting.open, sayOnce).today.energyWh),
      mode: policy.mode,
    }),
  });
  const stopSleep = watchSleep({
    site: () => current,
    folder,
    say: options.say,
    wakeAtMs: (nowMs) => islandWakeMs(governor.decision.standing, island?.().link === 'joined', nowMs),
  });
  const settle = (rest: ExplainedStatus | null): void =>
    saveEnergy(() => {
      governor.tick();
      accounting.flush();
      file.release(Date.now(), rest);
    });
  return {
    governor,
    onBytes: (bytes) => data.add(bytes),
    linkCaps: () => linkCapsAt(policy, Date.now(), site.location.timeZone),
    onSession(activity) {
      island = activity;
    },
    onReceipt: (receipt) => work.add(receipt, Date.now()),
    trainsOn({ gpus, nvidiaUuids = [] }) {
      if (gpus !== undefined) machine.trainsOnGpu(gpus.vendor);
      selectedUuids = nvidiaUuids;
    },
    books: {
      begin(run, island) {
        part = { run, island };
        saveEnergy(() => {
          accounting.flush();
          isOver = false;
          file.begin(run, island, Date.now());
        });
      },
      trained(tokens) {
        hasStepped = true;
        accounting.trained(tokens);
      },
      get handIn() {
        return file.handIn;
      },
      get loggedWh() {
        return file.loggedWh(accounting.open);
      },
      get unreported() {
        const logged = file.logged(accounting.open);
        return logged && unreportedOf(current, logged, file.handIn!.totals, grid.average(Date.now()).gPerKWh);
      },
      settle,
      end() {
        isOver = true;
        part = null;
        file.end();
      },
    },
    async close() {
      clearInterval(timer);
      clearInterval(saveTimer);
      clearInterval(watchedTimer);
      saveEnergy(() => work.save());
      saveStatus(() => statusFile.end(Date.now()));
      saveEnergy(() => accounting.flush());
      saveEnergy(() => saveBatteryAccount(folder, accounting.battery));
      data.save();
      await stopSleep?.();
      await cap?.release();
      await device?.close();
      grid.close();
      await signals?.close();
      await meters.stop();
    },
  };
}

/** Lowers the process priority. The training threads start later and inherit it. */
function lowerPriority(say: (sentence: string) => void): void {
  try {
    setPriority(constants.priority.PRIORITY_LOW);
  } catch (error) {
    say(`the process priority could not be lowered: ${String(error)}`);
  }
}

/** Wraps disk writes so that a failure is logged once and does not stop the policy or signals. */
function writer(what: string, say: (sentence: string) => void): (write: () => void) => void {
  let isFailing = false;
  return (write) => {
    try {
      write();
      isFailing = false;
    } catch (error) {
      if (!isFailing) say(`${what} could not be saved: ${String(error)}`);
      isFailing = true;
    }
  };
}

/** Modelled solar output, and the forecast of solar output, household load, carbon intensity and price. */
export function sunOf(site: Site, grid: GridNow) {
  const plant = plantOf(site);
  let made: { readonly atMs: number; readonly forecast: SiteForecast } | undefined;
  const make = (nowMs: number): SiteForecast => {
    const { at, origin: weather } = grid.weather();
    const origin = { ...weather, quality: 'modelled', method: `PVWatts v5 on ${weather.method}` } as const;
    const [intensity, price] = [grid.intensity(), grid.price()];
    return {
      ...(plant === undefined
        ? {}
        : {
            pvW: pvForecast(plant, at, nowMs, FORECAST_HOURS, origin),
            loadW: loadForecast(site, nowMs, FORECAST_HOURS),
          }),
      ...(intensity === undefined ? {} : { intensityGPerKWh: intensity }),
      ...(price === undefined ? {} : { pricePerKWh: price }),
    };
  };
  return {
    pvW: (nowMs: number) => (plant === undefined ? 0 : modelledPvW(plant, grid.weather().at, nowMs)),
    forecast(nowMs: number): SiteForecast {
      if (made === undefined || Math.abs(nowMs - made.atMs) > FORECAST_MS)
        made = { atMs: nowMs, forecast: make(nowMs) };
      return made.forecast;
    },
  };
}

function embodiedOf({ machine: { embodiedKg, lifetimeYears } }: Site): MachineFootprint | undefined {
  return embodiedKg === undefined ? undefined : { totalG: 1000 * embodiedKg, lifeHours: lifetimeYears * 365.25 * 24 };
}
