/**
 * The state behind the provider's page: the site file, the joined run or market, and the home's readings.
 *
 * An island reports through the site's folder, whether the page, a service or a terminal started it. While none runs,
 * the page reads the meters and publishes to Home Assistant itself. It stops doing so when an island starts, because
 * many inverters accept only one connection.
 */
import { statSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { HelioError } from '../../util/errors.ts';
import { type HomeAssistantDevice, openHomeAssistantDevice } from '../provider/home-assistant-device.ts';
import { copyMarketAccount } from '../provider/overview/market-account.ts';
import { totalWhOf } from '../provider/overview/totals.ts';
import { readSiteFile } from '../provider/site-file.ts';
import { observeSite, type SiteObserver } from '../provider/site-observer.ts';
import type { SiteStatus } from '../provider/status-file.ts';
import type { Site } from '../site/site-schema.ts';
import { enrollHome } from './invitation.ts';
import {
  checkedRequest,
  JoinedWork,
  type JoinedWorkOptions,
  type JoinRequest,
  type PastedRequest,
} from './joined-work.ts';
import { mqttWarning, OverviewReader, runningStatus } from './overview.ts';
import type { HomeOverview } from './types.ts';

export type HomeOptions = Omit<JoinedWorkOptions, 'siteFile' | 'onExit'>;

interface Observation {
  readonly site: Site;
  readonly observer?: SiteObserver;
  readonly device?: HomeAssistantDevice | undefined;
  readonly problem?: string;
}

const TICK_MS = 1_000;

/** An island applies a new policy while it runs. Every other setting is read when it starts. */
const isSameEquipment = (a: Site, b: Site): boolean => isDeepStrictEqual({ ...a, policy: 0 }, { ...b, policy: 0 });

const messageOf = (error: unknown): string =>
  error instanceof HelioError ? `${error.what} ${error.remedy}` : String(error);

export class ProviderHome {
  readonly folder: string;
  readonly siteFile: string;
  readonly #say: HomeOptions['say'];
  readonly #work: JoinedWork;
  readonly #timer: NodeJS.Timeout;
  #reader: OverviewReader | undefined;
  #siteProblem: string | null = null;
  #siteVersion = '';
  #observation: Observation | undefined;
  #switching: Promise<void> | undefined;
  /** When the page's own island last ended. A killed island cannot mark its status as ended. */
  #exitedMs = 0;
  #hasResumed = false;

  constructor(options: HomeOptions) {
    this.folder = options.folder;
    this.siteFile = path.join(options.folder, 'site.yaml');
    this.#say = options.say;
    const onExit = (): void => {
      this.#exitedMs = Date.now();
    };
    this.#work = new JoinedWork({ ...options, siteFile: this.siteFile, onExit });
    this.#timer = setInterval(() => this.#tick(), TICK_MS);
    this.#tick();
  }

  get siteProblem(): string | null {
    return this.#siteProblem;
  }

  /** Null without a valid site file. After an invalid edit, the previous settings remain, as they do in an island. */
  overview(): HomeOverview | null {
    this.#tick();
    return this.#reader === undefined ? null : this.#overviewOf(this.#reader);
  }

  /** @throws HelioError HELIO-1006 for an invalid link, before the setup, or if an island is already running */
  join(request: JoinRequest): void {
    this.#work.join(this.#checked(request));
  }

  /** Like {@link join}, but a market must first answer and accept the invitation. @throws HelioError if it does not */
  async acceptInvitation(request: PastedRequest): Promise<void> {
    const checked = this.#checked(request);
    if (checked.kind === 'market') {
      const { timeZone } = this.#reader!.site.location;
      const client = await enrollHome(checked.link, this.folder);
      // The provider copies the account too, but only after it has measured the machine.
      await copyMarketAccount(client, checked.link, this.folder, timeZone).catch(() => {});
    }
    this.join(checked);
  }

  #checked(request: PastedRequest): JoinRequest {
    const checked = checkedRequest(request);
    this.#readSite();
    if (this.#reader === undefined)
      throw new HelioError('HELIO-1006', 'This home is not set up.', 'Complete the setup first.');
    if (this.#work.isActive || this.#status() !== undefined)
      throw new HelioError('HELIO-1006', 'This machine has already joined a run or market.', 'Leave that one first.');
    return checked;
  }

  leave(): void {
    this.#work.leave();
  }

  async close(): Promise<void> {
    clearInterval(this.#timer);
    await this.#work.stop();
    await this.#switching;
    await this.#observe(undefined);
  }

  #status(): SiteStatus | undefined {
    const status = runningStatus(this.folder, Date.now());
    return status !== undefined && status.atMs > this.#exitedMs ? status : undefined;
  }

  #overviewOf(reader: OverviewReader): HomeOverview {
    const { observer, device, problem } = this.#observation ?? {};
    const status = this.#status();
    const islandFile = status?.siteFile ?? this.siteFile;
    const otherFile =
      path.resolve(islandFile) === path.resolve(this.siteFile)
        ? undefined
        : `The running island uses ${islandFile}, so the mode and settings on this page do not affect it.`;
    const warnings = [this.#siteProblem, otherFile, problem, device?.problem && mqttWarning(device.problem)];
    return reader.read(
      {
        status,
        observed: observer?.now(reader.site.policy),
        joined: this.#work.view,
        warnings: warnings.filter((warning) => typeof warning === 'string'),
      },
      Date.now(),
    );
  }

  #readSite(): void {
    const stat = statSync(this.siteFile, { throwIfNoEntry: false });
    const version = stat === undefined ? '' : `${stat.ino} ${stat.mtimeMs} ${stat.size}`;
    if (version === this.#siteVersion) return;
    this.#siteVersion = version;
    try {
      const site = stat === undefined ? undefined : readSiteFile(this.siteFile);
      if (site !== undefined && this.#reader !== undefined && !isSameEquipment(site, this.#reader.site))
        this.#work.restart();
      this.#reader = site && new OverviewReader(site, this.folder);
      this.#siteProblem = null;
    } catch (error) {
      this.#siteProblem = messageOf(error);
    }
  }

  #tick(): void {
    this.#readSite();
    const wanted = this.#status() === undefined ? this.#reader?.site : undefined;
    // After a crash, the old island's status counts as running for a while, so this cannot be decided at the start.
    if (wanted !== undefined && !this.#hasResumed) {
      this.#hasResumed = true;
      this.#work.resume();
    }
    // The surplus is recorded even while no browser shows the page.
    if (wanted !== undefined) this.#observation?.observer?.now(wanted.policy);
    const observed = this.#observation?.site;
    if (wanted === observed || (wanted && observed && isSameEquipment(wanted, observed))) return;
    this.#switching ??= this.#observe(wanted).finally(() => {
      this.#switching = undefined;
    });
  }

  async #observe(site: Site | undefined): Promise<void> {
    const before = this.#observation;
    this.#observation = undefined;
    try {
      await Promise.all([before?.observer?.close(), before?.device?.close()]);
      if (site === undefined) return;
      const { folder, siteFile } = this;
      this.#observation = { site, observer: await observeSite(site, folder, this.#say) };
      const first = new OverviewReader(site, folder);
      const state = () => {
        const { activity, flow, today, mode } = this.#overviewOf(this.#reader ?? first);
        return { activity, powerW: flow?.training.powerW ?? 0, todayWh: totalWhOf(today.energyWh), mode };
      };
      const device = await openHomeAssistantDevice({ site, siteFile, folder, state, say: this.#say });
      this.#observation = { ...this.#observation, device };
    } catch (error) {
      if (site !== undefined) this.#observation = { ...this.#observation, site, problem: messageOf(error) };
    }
  }
}
