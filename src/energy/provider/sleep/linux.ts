/** rtcwake(8) only sets the alarm. logind suspends, so that the screen locks and the GPU driver's hooks run. */

import { foreignCode } from '../../../util/foreign-errors.ts';
import { type Account, asRoot, maySudo, type PowerControl, quoted, type Run, sudoRemedy } from './power-control.ts';

const RTCWAKE = '/usr/sbin/rtcwake';
const RTC = '/sys/class/rtc/rtc0';
const LOGIND = ['org.freedesktop.login1', '/org/freedesktop/login1', 'org.freedesktop.login1.Manager'];
const ALARM_TOLERANCE_S = 90;

export function linuxPowerControl(run: Run, account: Account): PowerControl {
  // A relative time is also right if the hardware clock keeps local time, as it does beside Windows.
  const setAlarm = (inS: number): readonly string[] => [RTCWAKE, '--mode', 'no', '--seconds', String(inS)];
  const remedy = sudoRemedy(account, [`${RTCWAKE} --mode no --seconds *`, `${RTCWAKE} --mode disable`]);
  const polkit = `Add a polkit rule that grants org.freedesktop.login1.suspend and org.freedesktop.login1.suspend-multiple-sessions to ${account.user}.`;
  let ownAlarmS: number | undefined;

  /** The hardware clock's time and its pending alarm. */
  const readClock = async (): Promise<{ nowS: number; alarmS: number | undefined } | undefined> => {
    const { isOk, output } = await run(['cat', `${RTC}/since_epoch`, `${RTC}/wakealarm`]);
    const [nowS, alarmS] = (output.match(/^\d+$/gm) ?? []).map(Number);
    return isOk && nowS !== undefined ? { nowS, alarmS } : undefined;
  };

  return {
    async check() {
      if ((await readClock()) === undefined) return `${RTC} has no wake alarm. A container or WSL has none.`;
      if (!(await maySudo(run, account, setAlarm(60)))) return `Setting the wake timer needs root. ${remedy}`;
      const answer = await run(['busctl', 'call', ...LOGIND, 'CanSuspend']);
      // logind answers "challenge" for a missing permission, and also while a program inhibits sleep.
      if (answer.output.includes('"yes"') || (await this.isInhibited())) return undefined;
      if (/"(?:challenge|no)"/.test(answer.output)) return `The user may not suspend without a password. ${polkit}`;
      return `systemd-logind cannot suspend this machine (${quoted(answer)}).`;
    },
    async isInhibited() {
      const { output } = await run(['busctl', 'get-property', ...LOGIND, 'BlockInhibited']);
      return /[":]sleep[":]/.test(output);
    },
    async setWakeTimer(atMs, nowMs) {
      const before = await readClock();
      if (before?.alarmS !== undefined && before.alarmS > before.nowS && before.alarmS !== ownAlarmS)
        return "The clock's only wake alarm is already set. The machine can sleep once that alarm has passed.";
      const inS = Math.round((atMs - nowMs) / 1000);
      const result = await run(asRoot(account, setAlarm(inS)));
      if (!result.isOk)
        return `The wake timer could not be set (${quoted(result)}).${foreignCode('sudo', result.output) === 'refused' ? ` ${remedy}` : ''}`;
      const clock = await readClock();
      ownAlarmS = clock?.alarmS;
      const isSet = clock?.alarmS !== undefined && Math.abs(clock.alarmS - clock.nowS - inS) <= ALARM_TOLERANCE_S;
      return isSet ? undefined : `${RTC}/wakealarm does not show the wake timer. Check the firmware's RTC settings.`;
    },
    async suspend() {
      // Without a terminal, systemctl checks neither inhibitors nor other users' sessions unless it is asked to.
      const result = await run(['systemctl', '--no-ask-password', '--check-inhibitors=yes', 'suspend']);
      if (result.isOk) return undefined;
      return `systemctl did not suspend (${quoted(result)}).${foreignCode('systemctl', result.output) === 'needs-authentication' ? ` ${polkit}` : ''}`;
    },
    async cancelWakeTimer() {
      if (ownAlarmS === undefined || (await readClock())?.alarmS !== ownAlarmS) return;
      if ((await run(asRoot(account, [RTCWAKE, '--mode', 'disable']))).isOk) ownAlarmS = undefined;
    },
  };
}
