/** See pmset(1). Scheduled events have an owner, so those of other programs are left alone. */
import { type Account, asRoot, maySudo, type PowerControl, quoted, type Run, sudoRemedy } from './power-control.ts';

const PMSET = '/usr/bin/pmset';
const OWNER = 'heliotrope';
const ASSERTIONS = ['PreventUserIdleDisplaySleep', 'PreventUserIdleSystemSleep', 'PreventSystemSleep'];
/** A line under "Listed by owning process". Older programs use the second name. */
const IDLE_SLEEP_OWNER = /^\s*pid \d+\((.*?)\): .* (?:PreventUserIdleSystemSleep|NoIdleSleepAssertion) named:/gm;

export function macosPowerControl(run: Run, account: Account): PowerControl {
  const remedy = sudoRemedy(account, [`${PMSET} schedule *`, `${PMSET} sleepnow`]);
  const schedule = (...words: string[]): readonly string[] => [PMSET, 'schedule', ...words, OWNER];
  let own: string | undefined;

  return {
    async check() {
      const maySchedule = await maySudo(run, account, schedule('wake', '01/01/30 00:00:00'));
      const isPermitted = maySchedule && (await maySudo(run, account, [PMSET, 'sleepnow']));
      return isPermitted ? undefined : `Setting the wake timer needs root. ${remedy}`;
    },
    async isInhibited() {
      const { output } = await run([PMSET, '-g', 'assertions']);
      return ASSERTIONS.some((type) => {
        if (!new RegExp(`^\\s*${type}\\s+[1-9]`, 'm').test(output)) return false;
        // powerd itself prevents idle sleep for as long as the display is on.
        const owners = type === 'PreventUserIdleSystemSleep' ? [...output.matchAll(IDLE_SLEEP_OWNER)] : [];
        return owners.length === 0 || owners.some(([, name]) => name !== 'powerd');
      });
    },
    async setWakeTimer(atMs) {
      await this.cancelWakeTimer();
      // pmset reads the system's local time, which this process's TZ variable may not be.
      const local = await run(['env', '-u', 'TZ', 'date', '-r', String(Math.floor(atMs / 1000)), '+%m/%d/%y %H:%M:%S']);
      const [at, day, year, time] = /^(\d\d\/\d\d)\/(\d\d) (\d\d:\d\d:\d\d)$/m.exec(local.output) ?? [];
      if (at === undefined) return `The wake time could not be formatted (${quoted(local)}).`;
      const result = await run(asRoot(account, schedule('wake', at)));
      if (!result.isOk) return `The wake timer could not be set (${quoted(result)}). ${remedy}`;
      own = at;
      const { output } = await run([PMSET, '-g', 'sched']);
      const isSet = new RegExp(`wake at ${day}/(?:20)?${year} ${time} by '${OWNER}'`).test(output);
      return isSet ? undefined : '`pmset -g sched` does not show the wake timer.';
    },
    async suspend() {
      const result = await run(asRoot(account, [PMSET, 'sleepnow']));
      return result.isOk ? undefined : `pmset did not suspend (${quoted(result)}).`;
    },
    async cancelWakeTimer() {
      if (own !== undefined) await run(asRoot(account, schedule('cancel', 'wake', own)));
      own = undefined;
    },
  };
}
