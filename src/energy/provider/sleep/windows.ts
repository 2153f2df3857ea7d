/**
 * A waitable timer wakes Windows, and needs no administrator. The timer ends with its process, so one script sets it,
 * suspends only if that has worked, and then waits for it.
 */
import { type PowerControl, quoted, type Run } from './power-control.ts';

const API = `Add-Type 'using System;using System.Runtime.InteropServices;public static class P{
[DllImport("kernel32.dll")]static extern IntPtr CreateWaitableTimer(IntPtr a,bool manual,string name);
[DllImport("kernel32.dll",SetLastError=true)]static extern bool SetWaitableTimer(IntPtr t,ref long due,int period,IntPtr f,IntPtr a,bool resume);
[DllImport("kernel32.dll")]static extern uint WaitForSingleObject(IntPtr t,uint ms);
[DllImport("kernel32.dll")]static extern bool GetSystemPowerStatus([Out]byte[] s);
[DllImport("powrprof.dll")]public static extern byte IsPwrSuspendAllowed();
[DllImport("powrprof.dll",SetLastError=true)]static extern byte SetSuspendState(byte hibernate,byte force,byte noWakeEvents);
[DllImport("powrprof.dll")]static extern uint CallNtPowerInformation(int level,IntPtr i,uint n,out uint o,uint m);
public static int AcLine(){var s=new byte[12];GetSystemPowerStatus(s);return s[0];}
public static uint ExecutionState(){uint s;CallNtPowerInformation(16,IntPtr.Zero,0,out s,4);return s;}
public static string Sleep(long due){var t=CreateWaitableTimer(IntPtr.Zero,true,null);
if(!SetWaitableTimer(t,ref due,0,IntPtr.Zero,IntPtr.Zero,true)||Marshal.GetLastWin32Error()==50)return "no-timer";
if(SetSuspendState(0,0,0)==0)return "error "+Marshal.GetLastWin32Error();
WaitForSingleObject(t,uint.MaxValue);return "woke";}}';`.replaceAll('\n', '');

/** ES_SYSTEM_REQUIRED and ES_DISPLAY_REQUIRED in SystemExecutionState, which is information level 16. */
const REQUIRED_STATES = 0b11;
/** A FILETIME counts 100 ns from 1601. */
const fileTimeOf = (atMs: number): bigint => (BigInt(Math.round(atMs)) + 11_644_473_600_000n) * 10_000n;

export function windowsPowerControl(run: Run): PowerControl {
  const script = (call: string): readonly string[] => [
    'powershell',
    '-NoProfile',
    '-NonInteractive',
    '-Command',
    API + call,
  ];
  let wakeAtMs: number | undefined;
  let timer: AbortController | undefined;

  return {
    async check() {
      const machine = await run(script("'{0} {1}' -f [P]::IsPwrSuspendAllowed(),[P]::AcLine()"));
      const [, canSuspend, acLine] = /^(\d+) (\d+)/.exec(machine.output) ?? [];
      if (canSuspend === undefined) return `PowerShell could not read the power state (${quoted(machine)}).`;
      if (canSuspend === '0')
        return 'This machine has no S3 standby (see `powercfg /a`). Modern Standby is not supported.';
      // The labels are translated. The last two values are those for AC and battery, and only 1 allows all timers.
      const { output } = await run(['powercfg', '/query', 'SCHEME_CURRENT', 'SUB_SLEEP', 'RTCWAKE']);
      const [source, position] = acLine === '0' ? ['dc', -1] : ['ac', -2];
      if (Number(output.match(/0x[0-9a-f]{8}/gi)?.at(position)) === 1) return undefined;
      return `The power plan does not allow wake timers. Run \`powercfg /set${source}valueindex SCHEME_CURRENT SUB_SLEEP RTCWAKE 1\` and \`powercfg /setactive SCHEME_CURRENT\`.`;
    },
    async isInhibited() {
      const { isOk, output } = await run(script('[P]::ExecutionState()'));
      return !isOk || (Number.parseInt(output, 10) & REQUIRED_STATES) !== 0;
    },
    async setWakeTimer(atMs) {
      await this.cancelWakeTimer();
      wakeAtMs = atMs;
      return undefined;
    },
    async suspend() {
      timer = new AbortController();
      const { signal } = timer;
      const result = await run(script(`[P]::Sleep(${fileTimeOf(wakeAtMs!)})`), signal);
      if (signal.aborted || result.output.startsWith('woke')) return undefined;
      if (result.output.startsWith('no-timer')) return 'Windows cannot wake this machine with a timer.';
      // ERROR_PRIVILEGE_NOT_HELD
      const remedy = result.output.startsWith('error 1314') ? ' Give the user the right "Shut down the system".' : '';
      return `Windows did not suspend (${quoted(result)}).${remedy}`;
    },
    async cancelWakeTimer() {
      timer?.abort();
    },
  };
}
