import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from '../../../util/attempt.ts';

/** The attributes of one device in Linux's sysfs. An attribute that is absent or unreadable is undefined. */
export interface SysfsDevice {
  has(attribute: string): boolean;
  text(attribute: string): string | undefined;
  number(attribute: string): number | undefined;
}

const MAX_DEVICES = 256;

/** The devices in `/sys/class/NAME`; none on other systems. */
export function sysfsDevices(root: string, className: string): readonly SysfsDevice[] {
  const folder = path.join(root, 'sys/class', className);
  return (orUndefined(() => readdirSync(folder)) ?? []).slice(0, MAX_DEVICES).map((entry) => {
    const file = (attribute: string): string => path.join(folder, entry, attribute);
    const text = (attribute: string): string | undefined =>
      orUndefined(() => readFileSync(file(attribute), 'utf8').trim());
    const number = (attribute: string): number | undefined => {
      const value = text(attribute);
      return value !== undefined && /^-?\d+$/.test(value) ? Number(value) : undefined;
    };
    return { has: (attribute) => existsSync(file(attribute)), text, number };
  });
}
