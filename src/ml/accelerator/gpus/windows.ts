import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import type { Gpu } from './gpu.ts';
import { gfxTargetOf, intelGpu, isAmdIntegrated, PCI_VENDORS } from './models.ts';
import type { SystemProbe } from './probe.ts';

/** WMI's `AdapterRAM` has 32 bits, so the memory size comes from the driver's registry key. */
const SCRIPT = [
  "$ErrorActionPreference = 'SilentlyContinue';",
  "$root = 'HKLM:\\SYSTEM\\CurrentControlSet\\';",
  'Get-CimInstance Win32_VideoController | Select-Object Name, PNPDeviceID, DriverVersion, ConfigManagerErrorCode,',
  "@{ n = 'Memory'; e = {",
  "$key = (Get-ItemProperty -LiteralPath ($root + 'Enum\\' + $_.PNPDeviceID)).Driver;",
  "(Get-ItemProperty -LiteralPath ($root + 'Control\\Class\\' + $key)).'HardwareInformation.qwMemorySize'",
  '} } | ConvertTo-Json -Compress',
].join(' ');

const adapterSchema = z.object({
  Name: z.string(),
  PNPDeviceID: z.string(),
  DriverVersion: z.string().optional().catch(undefined),
  ConfigManagerErrorCode: z.number().catch(0),
  Memory: z.number().positive().optional().catch(undefined),
});

/** Lists Windows' display adapters, also from WSL. Virtual and remote displays have no PCI id and are left out. */
export async function windowsGpus(probe: SystemProbe): Promise<readonly Gpu[]> {
  const result = await probe.run('powershell.exe', ['-NoProfile', '-NonInteractive', '-Command', SCRIPT]);
  // PowerShell prints a single adapter as an object, not as a list.
  return [tryParseJson(result?.output.trim() ?? '')].flat().flatMap((entry) => {
    const { data: adapter } = adapterSchema.safeParse(entry);
    const [, vendorId, deviceId] = /^PCI\\VEN_(\w{4})&DEV_(\w{4})/i.exec(adapter?.PNPDeviceID ?? '') ?? [];
    const vendor = PCI_VENDORS.get(Number(`0x${vendorId}`));
    if (adapter === undefined || vendor === undefined) return [];
    const { Name: name, ConfigManagerErrorCode: errorCode } = adapter;
    const gfxTarget = vendor === 'amd' ? gfxTargetOf(name) : undefined;
    const integrated = gfxTarget === undefined ? /Radeon.* Graphics$/.test(name) : isAmdIntegrated(gfxTarget);
    const gpu: Gpu =
      vendor === 'intel' ? intelGpu(Number(`0x${deviceId}`), name) : { vendor, name, integrated, gfxTarget };
    const problem = name.startsWith('Microsoft Basic')
      ? 'its driver is not installed'
      : errorCode === 0
        ? gpu.problem
        : `Device Manager reports error code ${errorCode} for it`;
    return { ...gpu, memoryBytes: adapter.Memory, driver: adapter.DriverVersion, problem };
  });
}
