import pc from 'picocolors';
import type { HomesFile, SimulatedSite } from '../../api/simulate/homes/homes-file.ts';
import { type SiteClock, siteMs } from '../../api/simulate/homes/site-clock.ts';
import { type HomeNow, readHomeNow } from '../../coordinator/run-folder/stored-homes.ts';
import { clockTime } from '../../energy/policy/index.ts';
import { sunPosition } from '../../energy/sun/index.ts';
import { sanitized } from '../../util/terminal-text.ts';

/** The simulated homes in the progress display: a day and night strip, and each home's state with its reason. */
export class HomesView {
  readonly #file: HomesFile;
  readonly #clock: SiteClock;
  readonly #folder: () => string | undefined;
  readonly #colors: ReturnType<typeof pc.createColors>;
  readonly #lastStates = new Map<string, string>();

  /** @param folder returns the run folder once it is known */
  constructor(file: HomesFile, clock: SiteClock, folder: () => string | undefined, colorful: boolean) {
    this.#file = file;
    this.#clock = clock;
    this.#folder = folder;
    this.#colors = pc.createColors(colorful);
  }

  lines(): readonly string[] {
    const nowMs = siteMs(this.#clock, Date.now());
    const { dim, bold } = this.#colors;
    const date = new Date(nowMs).toISOString().slice(0, 16).replace('T', ' ');
    return [
      '',
      `${bold('simulated homes')} ${dim(`${date} UTC, ${this.#clock.speed} × real time`)}`,
      this.#globe(nowMs),
      ...this.#homes(nowMs),
    ];
  }

  /** State changes since the last call, for output that is not redrawn. */
  news(): readonly string[] {
    const nowMs = siteMs(this.#clock, Date.now());
    return this.#file.homes.flatMap((home) => {
      const now = this.#read(home.name);
      if (now === undefined) return [];
      const is = now.state === 'training' ? 'trains' : `does not train (${now.reason})`;
      if (this.#lastStates.get(home.name) === is) return [];
      this.#lastStates.set(home.name, is);
      return [`${home.name} (simulated), ${clockTime(nowMs, home.location.timeZone)}: ${is}. ${now.what}`];
    });
  }

  /** Day and night along the equator from 180° W to 180° E, with a mark for each home. */
  #globe(nowMs: number): string {
    const { yellow, blue, green, bold } = this.#colors;
    return Array.from({ length: GLOBE_COLUMNS }, (_, i) => {
      const longitudeDeg = -180 + (360 * (i + 0.5)) / GLOBE_COLUMNS;
      const home = this.#file.homes.find(
        (each) => Math.floor(((each.location.longitudeDeg + 180) / 360) * GLOBE_COLUMNS) === i,
      );
      if (home !== undefined) return this.#read(home.name)?.state === 'training' ? green(bold('●')) : '○';
      const elevationDeg = 90 - sunPosition({ latitudeDeg: 0, longitudeDeg, altitudeM: 0 }, nowMs).apparentZenithDeg;
      return elevationDeg > 30 ? yellow('▓') : elevationDeg > 0 ? yellow('▒') : blue('░');
    }).join('');
  }

  #homes(nowMs: number): readonly string[] {
    return this.#file.homes.map((home) => this.#line(home, nowMs));
  }

  #line(home: SimulatedSite, nowMs: number): string {
    const { green, yellow, dim } = this.#colors;
    const now = this.#read(home.name);
    const time = clockTime(nowMs, home.location.timeZone);
    if (now === undefined) return dim(`${home.name.padEnd(12)} ${time}  …`);
    const peakW = (home.solar?.arrays ?? []).reduce((sum, { peakW: w }) => sum + w, 0);
    const level = peakW === 0 ? 0 : Math.min(7, Math.round((7 * now.pvW) / (0.8 * peakW)));
    const sun = now.pvW < 1 ? dim('☾       ') : yellow(`☀${LEVELS[level]} ${kilowatts(now.pvW)}`);
    const battery = now.batteryPercent === null ? '      ' : `▮${now.batteryPercent.toFixed(0).padStart(3)} %`;
    const state =
      now.state === 'training' ? green(`trains at ${Math.round(now.powerW)} W`) : dim(sanitized(now.what, 70));
    return `${home.name.padEnd(12)} ${time}  ${sun}  ${battery}  ${state}`;
  }

  #read(name: string): HomeNow | undefined {
    const folder = this.#folder();
    return folder === undefined ? undefined : readHomeNow(folder, name);
  }
}

const GLOBE_COLUMNS = 72;
const LEVELS = '▁▂▃▄▅▆▇█';
const kilowatts = (powerW: number): string => `${(powerW / 1_000).toFixed(1)} kW`;
