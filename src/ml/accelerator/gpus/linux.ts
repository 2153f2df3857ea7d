/** Reads Linux's GPUs from sysfs, which needs neither ROCm nor `lspci`. */

import type { Gpu } from './gpu.ts';
import { hexId, intelGpu, isAmdIntegrated, PCI_VENDORS } from './models.ts';
import type { SystemProbe } from './probe.ts';

const PCI_DEVICES = '/sys/bus/pci/devices';
const KFD_NODES = '/sys/class/kfd/kfd/topology/nodes';
const LIBRARY_FOLDERS = ['/usr/lib/x86_64-linux-gnu', '/usr/lib64', '/usr/lib', '/usr/local/lib'];

interface PciDevice {
  /** The card's PCI address, such as `0000:03:00.0`. */
  readonly address: string;
  readonly vendorId: number;
  readonly deviceId: number;
}

/** A GPU as AMD's compute driver (KFD) lists it. */
interface KfdNode {
  readonly address: string;
  readonly gfxTarget: string;
}

/** Adapters of other vendors, such as a server's BMC or a hypervisor's display, are left out. */
export function linuxGpus(probe: SystemProbe): readonly Gpu[] {
  const nodes = kfdNodes(probe);
  const position = ({ address }: PciDevice): number => {
    const index = nodes.findIndex((node) => node.address === address);
    return index < 0 ? nodes.length : index;
  };
  // ROCm numbers GPUs in the order of their KFD nodes.
  return displayDevices(probe)
    .toSorted((a, b) => position(a) - position(b))
    .flatMap((device): Gpu[] => {
      switch (PCI_VENDORS.get(device.vendorId)) {
        case 'nvidia':
          return [{ vendor: 'nvidia', name: pciName(probe, device, 'NVIDIA') ?? 'NVIDIA GPU', integrated: false }];
        case 'amd':
          return [amdGpu(probe, device, nodes[position(device)])];
        case 'intel':
          return [withLevelZero(probe, intelGpu(device.deviceId, pciName(probe, device, 'Intel')))];
        default:
          return [];
      }
    });
}

function displayDevices(probe: SystemProbe): PciDevice[] {
  return probe.list(PCI_DEVICES).flatMap((address) => {
    const uevent = probe.read(`${PCI_DEVICES}/${address}/uevent`) ?? '';
    const [, vendor, device] = /^PCI_ID=(\w{4}):(\w{4})$/m.exec(uevent) ?? [];
    // Class 03 is a display controller. AMD Instinct cards have class 12, which Intel uses for its NPUs.
    const isGpu = /^PCI_CLASS=3\w{4}$/m.test(uevent) || (vendor === '1002' && /^PCI_CLASS=12\w{4}$/m.test(uevent));
    return isGpu ? [{ address, vendorId: Number(`0x${vendor}`), deviceId: Number(`0x${device}`) }] : [];
  });
}

function kfdNodes(probe: SystemProbe): KfdNode[] {
  return probe
    .list(KFD_NODES)
    .toSorted((a, b) => Number(a) - Number(b))
    .flatMap((node) => {
      const properties = probe.read(`${KFD_NODES}/${node}/properties`) ?? '';
      const property = (key: string): number => Number(new RegExp(`^${key} (\\d+)$`, 'm').exec(properties)?.[1] ?? 0);
      // Two decimal digits each for minor version and stepping, which the name has in hex: 90010 is gfx90a.
      const version = property('gfx_target_version');
      if (version === 0) return [];
      const digits = [Math.floor(version / 100) % 100, version % 100].map((part) => part.toString(16)).join('');
      const location = property('location_id');
      const [bus, slot] = [location >> 8, (location >> 3) & 31].map((part) => part.toString(16).padStart(2, '0'));
      return {
        address: `${hexId(property('domain'))}:${bus}:${slot}.${location & 7}`,
        gfxTarget: `gfx${Math.floor(version / 10_000)}${digits}`,
      };
    });
}

function amdGpu(probe: SystemProbe, device: PciDevice, node: KfdNode | undefined): Gpu {
  const attribute = (name: string): string => probe.read(`${PCI_DEVICES}/${device.address}/${name}`)?.trim() ?? '';
  // Cards with one device id, such as the RX 7900 XT and XTX, differ by revision.
  const row = new RegExp(
    `^${hexId(device.deviceId)},\\s*${hexId(Number(attribute('revision'))).slice(2)},\\s*(.+)$`,
    'im',
  );
  const name = row.exec(probe.read('/usr/share/libdrm/amdgpu.ids') ?? '')?.[1] ?? attribute('product_name');
  const gpu: Gpu = {
    vendor: 'amd',
    name: name || `AMD ${node?.gfxTarget ?? `GPU ${hexId(device.deviceId)}`}`,
    memoryBytes: Number(attribute('mem_info_vram_total')) || undefined,
    integrated: node !== undefined && isAmdIntegrated(node.gfxTarget),
    gfxTarget: node?.gfxTarget,
  };
  if (node === undefined) return { ...gpu, problem: 'the amdgpu driver does not offer it for compute' };
  if (probe.canWrite('/dev/kfd')) return gpu;
  return { ...gpu, problem: 'this user cannot open /dev/kfd; add the user to the render group and log in again' };
}

/** The name in the system's PCI database: "DG2 [Arc A770]" gives "Intel Arc A770". */
function pciName(probe: SystemProbe, { vendorId, deviceId }: PciDevice, brand: string): string | undefined {
  const database = probe.read('/usr/share/hwdata/pci.ids') ?? probe.read('/usr/share/misc/pci.ids') ?? '';
  const vendor = database.split(`\n${hexId(vendorId)}  `)[1]?.split(/\n[0-9a-f]{4} /, 1)[0] ?? '';
  const name = new RegExp(`^\\t${hexId(deviceId)}  (.+)$`, 'm').exec(vendor)?.[1];
  return name && `${brand} ${(/\[(.+)\]/.exec(name)?.[1] ?? name).replace(`${brand} `, '')}`;
}

/** PyTorch's wheels do not include Intel's user-space driver, and few distributions install it by default. */
export function withLevelZero(probe: SystemProbe, gpu: Gpu): Gpu {
  if (gpu.vendor !== 'intel' || gpu.problem !== undefined) return gpu;
  const folders = [...LIBRARY_FOLDERS, ...(probe.environment.LD_LIBRARY_PATH?.split(':') ?? [])];
  if (folders.some((folder) => probe.list(folder).includes('libze_intel_gpu.so.1'))) return gpu;
  return { ...gpu, problem: "Intel's Level Zero driver is missing; install libze-intel-gpu1 or intel-compute-runtime" };
}
