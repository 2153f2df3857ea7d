import { readdir, readFile } from 'node:fs/promises';
import path from 'node:path';
import { gpuNumber, gpuQuery, gpuRows } from '../../../util/nvidia-smi.ts';
import type { System } from '../../meters/machine/system.ts';

/** Linux drivers whose first sensor is a CPU's package or a GPU's edge. Intel's `xe` starts at the second. */
const CHIPS = /^(coretemp|k10temp|zenpower|cpu_thermal|amdgpu|i915|xe)$/;

/** The hottest NVIDIA GPU or, on Linux, any CPU or GPU, °C. Undefined if no sensor can be read. */
export async function deviceTemperatureC({ root, run }: Pick<System, 'root' | 'run'>): Promise<number | undefined> {
  const nvidia = gpuRows(await run('nvidia-smi', gpuQuery('temperature.gpu')));
  const readings = nvidia.flatMap(([celsius]) => gpuNumber(celsius) ?? []);
  const hwmon = path.join(root, 'sys/class/hwmon');
  for (const chip of await readdir(hwmon).catch(() => [])) {
    const read = (file: string): Promise<string> => readFile(path.join(hwmon, chip, file), 'utf8').catch(() => '');
    if (!CHIPS.test((await read('name')).trim())) continue;
    readings.push(Number.parseInt((await read('temp1_input')) || (await read('temp2_input')), 10) / 1_000);
  }
  const plausible = readings.filter((celsius) => celsius > 0 && celsius < 150);
  return plausible.length === 0 ? undefined : Math.max(...plausible);
}
