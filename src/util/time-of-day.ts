import { HelioError } from './errors.ts';

/** The next moment at which clocks here show a time, today or tomorrow. @throws HelioError HELIO-1006 when it is none */
export function nextTime(option: string, text: string, nowMs: number): number {
  const [, hour, minute] = /^([01]?\d|2[0-3]):([0-5]\d)$/.exec(text) ?? [];
  if (hour === undefined)
    throw new HelioError('HELIO-1006', `${option} ${text} is no time of the day.`, 'Give it like 18:00.');
  const at = new Date(nowMs);
  at.setHours(Number(hour), Number(minute), 0, 0);
  if (at.getTime() <= nowMs) at.setDate(at.getDate() + 1);
  return at.getTime();
}
