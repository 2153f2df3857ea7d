import path from 'node:path';
import { readHomes } from '../../../coordinator/config/homes-file.ts';
import type { Summary } from '../../../coordinator/report/summary.ts';
import { writeReport } from '../../../coordinator/run/views/write-report.ts';
import { totalsOfHomes, writeStoredHomes } from '../../../coordinator/run-folder/stored-homes.ts';
import { totalOf } from '../../../energy/accounting/index.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { watthours } from '../../../util/format.ts';
import { tryOptionalOutput } from '../../../util/optional-output.ts';
import { simulatedHomes, simulationNotice } from '../../schemas/simulation-label.ts';
import type { HomeTotals } from '../../simulate/homes/home-records.ts';
import { parseSpeed, type SiteClock, siteMs, writeClock } from '../../simulate/homes/site-clock.ts';

/** One thread each, because only the few homes in daylight train at the same time. */
const THREADS = 1;
const DEFAULT_SPEED = '1440x';

export type RunInHomes = ReturnType<typeof runInHomes>;

/** Runs each island of a local run in a simulated home: supplies its `join` arguments, and the totals at the end. */
export function runInHomes(options: { readonly homes?: string; readonly speed?: string }) {
  const file = path.resolve(options.homes!);
  const homes = readHomes(file);
  const clock: SiteClock = {
    realStartMs: Date.now(),
    siteStartMs: homes.fromMs,
    speed: parseSpeed(options.speed ?? DEFAULT_SPEED),
  };
  let folder: string | undefined;
  return {
    islands: homes.homes.length,
    threads: THREADS,
    notice: simulationNotice(simulatedHomes(clock.speed)),
    homes: homes.homes.map(({ name }) => ({
      name,
      joinArguments: ['--simulated-home', `${file}#${name}`, '--site-clock', writeClock(clock)],
    })),
    file: homes,
    clock,
    folder: (): string | undefined => folder,
    begins(of: string): void {
      folder = of;
      writeStoredHomes(of, clock, homes);
    },
    /** Adds the homes' energy and emissions to the run's summary and report. */
    async summarized(summary: Summary, of: string, warn: (sentence: string) => void): Promise<Summary> {
      const damage: string[] = [];
      const totals = totalsOfHomes(of, homes, (notice) => damage.push(notice));
      for (const notice of damage) warn(notice);
      const incomplete = damage.length === 0 ? '' : ' (incomplete, because a log is damaged)';
      const sum = (of: (home: HomeTotals) => number): number => totals.reduce((total, each) => total + of(each), 0);
      const wh = sum(({ computeWh }) => totalOf(computeWh));
      const debtWh = sum(({ storedDebtWh }) => storedDebtWh);
      const still = Math.abs(debtWh) < 1 ? '' : `, and batteries hold ${watthours(debtWh)} less than without training`;
      const { energy: _, ...rest } = summary;
      const whole: Summary = {
        ...rest,
        simulation: simulatedHomes(clock.speed),
        homes: totals,
        energyWh: wh,
        energyMethod: `simulated homes: ${watthours(wh)} in ${((siteMs(clock, Date.now()) - clock.siteStartMs) / 3_600_000).toFixed(0)} simulated hours${incomplete}; this machine itself: ${summary.energyMethod}`,
        energyQuality: 'assumed',
        gCO2e: sum(({ attributionalG }) => attributionalG),
        carbonMethod: `each watt-hour by its source, in simulated homes${incomplete}; counterfactual ${sum(({ counterfactualG }) => counterfactualG).toFixed(0)} g${still} (docs/guides/emissions.md#energy-accounting)`,
      };
      await tryOptionalOutput("the homes' totals in summary.json", warn, () =>
        writeFileAtomic(path.join(of, 'summary.json'), `${JSON.stringify(whole, null, 2)}\n`),
      );
      await tryOptionalOutput('the report', warn, () => writeReport(of));
      return whole;
    },
  };
}
