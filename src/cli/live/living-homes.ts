import path from 'node:path';
import { readHomes, totalsOfHomes } from '../../config/homes.ts';
import { totalOf } from '../../energy/accounting/index.ts';
import type { Summary } from '../../report/records.ts';
import { simulatedHomes, simulationNotice } from '../../report/simulation.ts';
import { keepHomes } from '../../run/folder/stored-homes.ts';
import { writeReport } from '../../run/views/write-report.ts';
import type { HomeTotals } from '../../simulate/home-records.ts';
import { parseSpeed, type SiteClock, siteMs, writeClock } from '../../simulate/site-clock.ts';
import { writeWhole } from '../../util/files.ts';
import { watthours } from '../../util/format.ts';
import { byProduct } from '../../util/optional-output.ts';
import { type CommandContext, colorful, tell } from '../common/context.ts';
import { HomesView } from './homes-view.ts';

/** Homes train one at a time as the sun goes around: each has the whole machine when it is its turn, or shares it with few. */
const THREADS = 1;
const DEFAULT_SPEED = '1440x';

/** The islands of a run as simulated homes: how they are started, what is seen of them, and what is said of them at the end. */
export function livingHomes(
  options: { readonly homes?: string; readonly speed?: string },
  { environment }: CommandContext,
) {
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
    view: new HomesView(homes, clock, () => folder, colorful(environment)),
    begins(of: string): void {
      folder = of;
      keepHomes(of, clock, homes);
    },
    /** Adds the homes to the run's summary and report. */
    async summarized(summary: Summary, of: string, warn: (sentence: string) => void = tell): Promise<Summary> {
      const totals = totalsOfHomes(of, homes);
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
        energyMethod: `simulated homes: ${watthours(wh)} in ${((siteMs(clock, Date.now()) - clock.siteStartMs) / 3_600_000).toFixed(0)} hours of their clock; this machine itself: ${summary.energyMethod}`,
        energyQuality: 'assumed',
        gCO2e: sum(({ attributionalG }) => attributionalG),
        carbonMethod: `each watt-hour by its source, in simulated homes; counterfactual ${sum(({ counterfactualG }) => counterfactualG).toFixed(0)} g${still} (docs/guides/follow-the-sun.md)`,
      };
      await byProduct("the homes' totals in summary.json", warn, () =>
        writeWhole(path.join(of, 'summary.json'), `${JSON.stringify(whole, null, 2)}\n`),
      );
      await byProduct('the report', warn, () => writeReport(of));
      return whole;
    },
  };
}
