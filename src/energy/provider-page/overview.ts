/** Assembles what the provider's page and `heliotrope status` show. */

import path from 'node:path';
import { describeEngine } from '../../coordinator/report/engine-text.ts';
import { pricesSchema } from '../../market/core/matching/pricing.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { clockTime } from '../policy/local-time.ts';
import { readOverride } from '../provider/inputs/manual-override.ts';
import { measures } from '../provider/inputs/metered-quantities.ts';
import { activityOf } from '../provider/overview/activity.ts';
import { localDate } from '../provider/overview/daily-counts.ts';
import { marketProblemOf, type PowerFlow } from '../provider/overview/live.ts';
import { readMarketAccount } from '../provider/overview/market-account.ts';
import { TotalsReader } from '../provider/overview/totals.ts';
import { readRunHistory, runNameOf } from '../provider/run-state/run-history.ts';
import { type DayForecast, expectedEndMs, forecastToday } from '../provider/setup/day-forecast.ts';
import { hasMeter } from '../provider/setup/simulate-site.ts';
import { modeObstacles } from '../provider/site-file.ts';
import { readSleepProblem } from '../provider/sleep/watch-sleep.ts';
import { isRunning, readSiteStatus, type SiteStatus } from '../provider/status-file.ts';
import { GridEstimate } from '../site/grid-estimate.ts';
import type { Site } from '../site/site-schema.ts';
import { readSourceFailures } from '../sources/source-failures.ts';
import type { HomeOverview, JoinedView } from './types.ts';

export const DEFAULT_PRICE_PER_HOUR = pricesSchema.parse({}).hour;

/** The status of the site's island; undefined if none is running. */
export function runningStatus(folder: string, nowMs: number): SiteStatus | undefined {
  const status = readSiteStatus(folder);
  return status !== undefined && isRunning(status, nowMs) && status.hasEnded !== true ? status : undefined;
}

export interface OverviewInput {
  /** The running island's status. */
  readonly status: SiteStatus | undefined;
  /** The page's own readings, used while no island runs. */
  readonly observed?: (Pick<SiteStatus, 'standing' | 'meterWarnings'> & { readonly flow: PowerFlow }) | undefined;
  readonly joined?: JoinedView | undefined;
  readonly warnings?: readonly string[];
}

/** Describes one version of a site. It simulates the forecast once a day. */
export class OverviewReader {
  readonly site: Site;
  readonly #folder: string;
  readonly #totals: TotalsReader;
  readonly #obstacles: HomeOverview['modeObstacles'];
  readonly #gridEstimate: GridEstimate | undefined;
  #forecast: { readonly date: string; readonly isMetered: boolean; readonly day: DayForecast | null } | undefined;

  constructor(site: Site, folder: string) {
    this.site = site;
    this.#folder = folder;
    this.#totals = new TotalsReader(folder, site.location.timeZone);
    this.#gridEstimate = site.solar && new GridEstimate(site);
    const obstacles = modeObstacles(site);
    // A site file may name this mode without a meter, but it then trains as mode sun does.
    const unmetered =
      hasMeter(site) || measures(site, 'battery-charge') ? null : 'no meter reports the charge of the battery.';
    this.#obstacles = { ...obstacles, 'sun-and-battery': obstacles['sun-and-battery'] ?? unmetered };
  }

  read({ status, observed, joined, warnings = [] }: OverviewInput, nowMs: number): HomeOverview {
    const { site } = this;
    const { timeZone } = site.location;
    const date = localDate(nowMs, timeZone);
    const now = status ?? observed;
    const flow = now?.flow ?? null;
    // An inverter may lack the grid meter that its template provides for. At night, a meter may sleep.
    const isMetered =
      flow?.solar?.powerW && hasMeter(site)
        ? flow.grid?.isMeasured !== false || flow.home?.isMeasured === true
        : (this.#forecast?.isMetered ?? hasMeter(site));
    if (this.#forecast?.date !== date || this.#forecast.isMetered !== isMetered)
      this.#forecast = { date, isMetered, day: forecastToday(site, nowMs, isMetered) };
    const forecast = this.#forecast.day;
    const sought = joined?.state !== 'running' ? 'none' : joined.kind === 'market' ? 'market' : 'connecting';
    const activity = activityOf({
      standing: now?.standing,
      island: status?.island,
      work: status ? 'island' : sought,
      barred: readMarketAccount(this.#folder)?.barred,
      marketProblem: marketProblemOf(this.#folder, nowMs),
    });
    const isByPolicy = activity.state === 'training' && now?.standing.reason === 'at-work';
    const endMs = isByPolicy && forecast !== null ? expectedEndMs(forecast, nowMs) : undefined;
    const until =
      endMs === undefined ? '' : ` until about ${clockTime(Math.round(endMs / 600_000) * 600_000, timeZone)}`;
    const engine = status?.island?.engine;
    const override = readOverride(this.#folder);
    const damage: string[] = [];
    const onDamage = (notice: string): void => void damage.push(notice);
    const totals = this.#totals.read(nowMs, undefined, onDamage);
    const days = this.#totals.days(nowMs);
    const work = workOf(this.#folder, status, onDamage);
    const program = now?.standing.reason === 'gpu-busy' ? status?.machine?.otherGpuUse?.program : undefined;
    const detail = program ? `Another program is using the GPU: ${program}.` : activity.detail;
    const { feedInPerKWh, tariff } = site.grid;
    const sleepProblem = site.machine.sleep === 'never' ? undefined : readSleepProblem(this.#folder);
    return {
      name: site.name,
      timeZone,
      atMs: nowMs,
      activity: { ...activity, detail, headline: `${activity.headline}${until}` },
      isPaused:
        override !== null && override.kind !== 'resume' && (override.untilMs ?? Number.POSITIVE_INFINITY) > nowMs,
      flow,
      hasBattery: site.battery !== undefined || (flow?.battery ?? flow?.batteryPercent ?? null) !== null,
      mode: site.policy.mode,
      modeObstacles: this.#obstacles,
      device: engine === undefined ? null : describeEngine(engine),
      ...work,
      days,
      feedIn:
        feedInPerKWh === undefined
          ? null
          : { perKWh: feedInPerKWh, currency: tariff && 'currency' in tariff ? tariff.currency : '' },
      isEngineFreed: status?.island?.isSuspended === true,
      isIslandRunning: status !== undefined,
      joined: joined ?? null,
      pricePerHour: site.market?.pricePerHour ?? DEFAULT_PRICE_PER_HOUR,
      forecast,
      gridShare: {
        expected: forecast?.gridShare,
        past: this.#totals.gridShareSince(days[0]!.date, this.#gridEstimate),
        today: this.#totals.gridShareSince(date, this.#gridEstimate),
        month: this.#totals.gridShareSince(`${date.slice(0, 7)}-01`, this.#gridEstimate),
      },
      warnings: [
        ...warnings,
        ...(now?.meterWarnings ?? []),
        ...damage,
        ...readSourceFailures(path.join(this.#folder, 'sources'), nowMs),
        ...(status?.mqttProblem === undefined ? [] : [mqttWarning(status.mqttProblem)]),
        ...(sleepProblem === undefined ? [] : [`This machine cannot sleep. ${sleepProblem}`]),
      ],
      ...totals,
    };
  }
}

const MAX_SHOWN_RUNS = 50;

function workOf(
  folder: string,
  status: SiteStatus | undefined,
  onDamage: (notice: string) => void,
): Pick<HomeOverview, 'run' | 'current' | 'history' | 'account'> {
  const account = readMarketAccount(folder, onDamage);
  const nameOf = (run: string): string => {
    const title = account?.runs[run]?.title;
    return title === undefined ? runNameOf(run) : sanitized(title ?? 'A private job');
  };
  const runs = readRunHistory(folder, onDamage)
    .slice(0, MAX_SHOWN_RUNS)
    .map((record) => {
      const { tenant = null, billedMicro = null, title, emissions } = account?.runs[record.run] ?? {};
      return {
        ...record,
        name: nameOf(record.run),
        tenant,
        billedMicro,
        ...(title !== undefined && { isJob: true }),
        ...(emissions && { emissions }),
      };
    });
  const current = runs.find(({ run }) => run === status?.part?.run);
  const { step = 0, stepMs = 0 } = status?.island?.progress ?? {};
  const remainingS = current && stepMs > 0 ? (Math.max(0, current.totalSteps - step) * stepMs) / 1000 : null;
  return {
    run: status?.part ? nameOf(status.part.run) : null,
    current: current === undefined ? null : { ...current, step, remainingS },
    history: runs.filter((run) => run !== current),
    account:
      account === undefined
        ? null
        : {
            atMs: account.atMs,
            availableMicro: account.availableMicro,
            heldMicro: account.heldMicro,
            claimedMicro: account.claimedMicro,
            unverifiedMicro: account.unverifiedMicro,
            disputableMicro: account.disputableMicro,
          },
  };
}

export const mqttWarning = (problem: string): string => `MQTT broker: ${problem}.`;
