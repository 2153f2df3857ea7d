import { HelioError } from './errors.ts';

/** The next occurrence of a local time (HH:MM), in Unix ms. Throws HELIO-1006 if the text is not a time of day. */
export function nextTime(option: string, text: string, nowMs: number): number {
  const [, hour, minute] = /^([01]?\d|2[0-3]):([0-5]\d)$/.exec(text) ?? [];
  if (hour === undefined)
    throw new HelioError('HELIO-1006', `${option} ${text} is not a time of day.`, 'Use HH:MM, such as 18:00.');
  const at = new Date(nowMs);
  at.setHours(Number(hour), Number(minute), 0, 0);
  if (at.getTime() <= nowMs) at.setDate(at.getDate() + 1);
  return at.getTime();
}
