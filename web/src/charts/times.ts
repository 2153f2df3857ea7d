/** Ticks and labels for time axes, in the browser's time zone or a home's. */
const [MINUTE, HOUR, DAY] = [60, 3_600, 86_400];
const STEPS_S = [
  ...[1, 2, 5, 10, 15, 30],
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * MINUTE),
  ...[1, 2, 3, 6, 12].map((hours) => hours * HOUR),
  ...[1, 2, 7, 14, 28, 91].map((days) => days * DAY),
];

const formats = new Map<string, Intl.DateTimeFormat>();
function formatted(atS: number, kind: 'seconds' | 'clock' | 'day', timeZone: string | undefined): string {
  const key = `${kind} ${timeZone}`;
  const options: Readonly<Record<typeof kind, Intl.DateTimeFormatOptions>> = {
    seconds: { hour: '2-digit', minute: '2-digit', second: '2-digit' },
    clock: { hour: '2-digit', minute: '2-digit' },
    day: { day: 'numeric', month: 'short' },
  };
  const format =
    formats.get(key) ??
    new Intl.DateTimeFormat(undefined, { hourCycle: 'h23', ...(timeZone && { timeZone }), ...options[kind] });
  formats.set(key, format);
  return format.format(atS * 1_000);
}

/** The time zone's offset from UTC, in seconds. */
function utcOffsetS(momentS: number, timeZone: string | undefined): number {
  const atS = Math.floor(momentS);
  if (timeZone === undefined) return -new Date(atS * 1_000).getTimezoneOffset() * MINUTE;
  const shown = new Date(atS * 1_000).toLocaleString('sv-SE', { timeZone });
  return Date.parse(`${shown.replace(' ', 'T')}Z`) / 1_000 - atS;
}

/** About `count` ticks on whole minutes, hours or days of the time zone. */
export function timeTicks(fromS: number, toS: number, count: number, timeZone?: string): readonly number[] {
  const stepS = STEPS_S.find((step) => (toS - fromS) / step <= count) ?? STEPS_S.at(-1)!;
  const ahead = utcOffsetS(fromS, timeZone);
  const ticks: number[] = [];
  for (let atS = Math.ceil((fromS + ahead) / stepS) * stepS - ahead; atS <= toS; atS += stepS) ticks.push(atS);
  return ticks;
}

/** Labels ticks with the time of day, with seconds if they are under a minute apart, and with the date at midnight. */
export function timeLabels(ticks: readonly number[], timeZone?: string): readonly string[] {
  const stepS = (ticks[1] ?? 0) - (ticks[0] ?? 0);
  return ticks.map((atS) => {
    if (stepS > 0 && stepS < MINUTE) return formatted(atS, 'seconds', timeZone);
    const isMidnight = (atS + utcOffsetS(atS, timeZone)) % DAY === 0;
    return formatted(atS, stepS >= DAY || isMidnight ? 'day' : 'clock', timeZone);
  });
}

/** Jun 22, 14:15 */
export const momentOf = (atS: number, timeZone?: string): string =>
  `${formatted(atS, 'day', timeZone)}, ${formatted(atS, 'clock', timeZone)}`;
