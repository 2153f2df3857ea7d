import { sysfsDevices } from './sysfs.ts';

/**
 * Power of discrete AMD GPUs, from the hwmon files of Linux's amdgpu driver (kernel documentation, gpu/amdgpu/thermal).
 * APUs, recognized by their northbridge voltage sensor, are skipped: their power includes the CPU, which RAPL counts.
 *
 * @returns W for each GPU; undefined for one that reports no power
 */
export function amdGpuPowers(root: string): readonly (number | undefined)[] {
  return sysfsDevices(root, 'hwmon')
    .filter(({ text, has }) => text('name') === 'amdgpu' && !has('in1_input'))
    .map(({ text, number }) => {
      // Reading the sensor of a suspended GPU fails, or wakes it.
      if (text('device/power/runtime_status') === 'suspended') return 0;
      const microwatts = number('power1_average') ?? number('power1_input');
      return microwatts === undefined ? undefined : microwatts / 1e6;
    });
}
