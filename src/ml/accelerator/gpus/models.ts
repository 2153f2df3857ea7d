/** Properties of AMD and Intel GPUs that follow from their names and PCI ids alone. */

import type { Gpu } from './gpu.ts';

export const PCI_VENDORS: ReadonlyMap<number, Gpu['vendor']> = new Map([
  [0x10de, 'nvidia'],
  [0x1002, 'amd'],
  [0x8086, 'intel'],
]);

/** Windows does not report the gfx target. First match wins; after ROCm/TheRock's table of targets. */
const GFX_TARGETS: readonly (readonly [RegExp, string])[] = [
  [/RX 9070|R9[67]00/, 'gfx1201'],
  [/RX 9060/, 'gfx1200'],
  [/RX 7900|W7[89]00/, 'gfx1100'],
  [/RX 7700S|RX 76[05]0|W7[56]00/, 'gfx1102'],
  [/RX 7[78]00|W7700/, 'gfx1101'],
  [/RX 6[78]00S|RX 66[05]0|W6600/, 'gfx1032'],
  [/RX 68[05]0M|RX 67[05]0/, 'gfx1031'],
  [/RX 6[89][05]0|W6800/, 'gfx1030'],
  [/RX 6[345][05]0|W6400/, 'gfx1034'],
  [/RX 5[67]00|W5700/, 'gfx1010'],
  [/RX 5[35]00|W5500/, 'gfx1012'],
  [/\b80[456]0S\b/, 'gfx1151'],
  [/\b8[89]0M\b/, 'gfx1150'],
  [/\b8[46]0M\b/, 'gfx1152'],
  [/\b7[468]0M\b/, 'gfx1103'],
  [/\b6[68]0M\b/, 'gfx1035'],
];

export const gfxTargetOf = (name: string): string | undefined =>
  GFX_TARGETS.find(([pattern]) => pattern.test(name))?.[1];

export const isAmdIntegrated = (gfxTarget: string): boolean =>
  /^gfx(90[29c]|1013|103[3567]|1103|115.)$/.test(gfxTarget);

/** The Intel GPUs that PyTorch's XPU backend supports, by the id ranges of Linux's `include/drm/intel/pciids.h`. */
const INTEL_FAMILIES: readonly { ids: RegExp; name: string; integrated: boolean }[] = [
  { ids: /^56[9ab].$/, name: 'Intel Arc A-Series', integrated: false },
  { ids: /^e2[012].$/, name: 'Intel Arc B-Series', integrated: false },
  { ids: /^0b(d.|69|6e)$/, name: 'Intel Data Center GPU Max', integrated: false },
  { ids: /^7d5[15]$/, name: 'Intel Arc Graphics', integrated: true }, // Meteor Lake-H, Arrow Lake-H
  { ids: /^64a0$/, name: 'Intel Arc Graphics', integrated: true }, // Lunar Lake
  { ids: /^b08.$/, name: 'Intel Arc Graphics', integrated: true }, // Panther Lake
];

export const hexId = (id: number): string => id.toString(16).padStart(4, '0');

export function intelGpu(deviceId: number, name: string | undefined): Gpu {
  const family = INTEL_FAMILIES.find(({ ids }) => ids.test(hexId(deviceId)));
  return {
    vendor: 'intel',
    name: name ?? family?.name ?? `Intel GPU ${hexId(deviceId)}`,
    integrated: family?.integrated ?? true,
    problem: family === undefined ? 'PyTorch supports only Arc and Data Center Max GPUs from Intel' : undefined,
  };
}
